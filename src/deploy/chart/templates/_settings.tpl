{{/*
The settings of the nodes. Those that depend on a pod's mounts or memory are variables, so that a pod which restarts
during an update keeps the ones that fit it. So are those that the last release lacks: its pods read the same file when
they restart, and refuse an unknown key. The rest of `config` is in the configuration file.
*/}}

{{/* Converts a quantity of Kubernetes, or a size of Redis, to bytes. */}}
{{- define "quorate.bytes" -}}
{{- if kindIs "string" . }}
{{- $units := dict "" 1 "k" 1e3 "m" 1e6 "g" 1e9 "t" 1e12 "ki" 0x1p10 "mi" 0x1p20 "gi" 0x1p30 "ti" 0x1p40 }}
{{- $unit := regexFind "[a-z]*$" (lower .) | replace "b" "i" }}
{{- mulf (regexFind "^[0-9.]+" .) (get $units $unit) | int64 }}
{{- else }}
{{- int64 . }}
{{- end }}
{{- end }}

{{/* The settings in `config` that are variables. Nodes derive the limits of memory that are not given. */}}
{{- define "quorate.memorySettings" -}}
{{- $buffers := list "max-memory-clients" "proto-max-bulk-len" "client-query-buffer-limit" "max-reply-size" }}
{{- range $name := concat (list "max-process-memory" "max-memory" "max-spill" "eviction-policy") $buffers }}
{{- if hasKey $.Values.config $name }}
{{ $name }}: {{ get $.Values.config $name | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.configFile" -}}
{{- $variables := include "quorate.memorySettings" . | fromYaml }}
{{- range $name, $value := .Values.config }}
{{- /* YAML reads yes and no as booleans, but this setting needs the words. */}}
{{- if and (kindIs "bool" $value) (eq $name "latency-tracking") }}
{{- $value = ternary "yes" "no" $value }}
{{- end }}
{{- if not (hasKey $variables $name) }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that nodes and tools both read. */}}
{{- define "quorate.loginSettings" -}}
{{- if .Values.auth.enabled }}
password-file: /secrets/client.password
{{- end }}
{{- if .Values.tls.existingSecret }}
tls-cert: /secrets/tls.crt
tls-key: /secrets/tls.key
tls-ca: /secrets/ca.crt
{{- else }}
secret-file: /secrets/cluster.secret
{{- end }}
{{- if .Values.tls.authClients }}
cert: /secrets/tls.crt
key: /secrets/tls.key
{{- end }}
{{- end }}

{{- define "quorate.nodeSettings" -}}
{{- $name := include "quorate.fullname" . }}
{{- include "quorate.loginSettings" . }}
config: /config/quorate.toml
data: /data
port: {{ .Values.master.containerPorts.redis }}
shared-port: {{ include "quorate.sharedPort" . }}
listen: {{ .Values.ipv6 | ternary "0.0.0.0,[::]" "0.0.0.0" | quote }}
{{- /* For HTTP, [::] includes IPv4. */}}
http: {{ .Values.ipv6 | ternary "[::]:9121" "0.0.0.0:9121" | quote }}
advertise: $(POD).{{ include "quorate.domain" . }}
{{- include "quorate.memorySettings" . }}
{{- if not (or .Values.auth.enabled .Values.tls.authClients) }}
trust-network: true
{{- end }}
{{- if .Values.auth.acl.enabled }}
acl-file: /users/.acl
{{- end }}
{{- if not .Values.tls.existingSecret }}
{{- $service := printf "%s.%s" $name (include "quorate.namespace" .) }}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
tls-names: {{ concat $names .Values.tls.extraNames | join "," | quote }}
{{- end }}
{{- if .Values.tls.enabled }}
tls-only: true
{{- end }}
{{- if .Values.tls.authClients }}
tls-clients: required
{{- end }}
{{- if .Values.sentinel.enabled }}
sentinel-port: 26379
sentinel-name: {{ quote .Values.sentinel.masterSet }}
{{- end }}
{{- if .Values.archive.url }}
archive: {{ quote .Values.archive.url }}
{{- end }}
{{- with .Values.standby.of }}
standby-of: {{ join "," . | quote }}
{{- end }}
{{- if or .Values.standby.existingSecret .Values.tls.authClients }}
standby-config: /config/standby.toml
{{- end }}
{{- end }}

{{/* Turns settings, given as YAML text, into a container's variables. */}}
{{- define "quorate.variables" -}}
{{- range $name, $value := fromYaml . }}
- name: QUORATE_{{ upper $name | replace "-" "_" }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
{{- end }}
{{- end }}
