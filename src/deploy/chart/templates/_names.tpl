{{/* Names, labels and addresses. */}}

{{- define "quorate.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* A StatefulSet with a name of more than 52 characters can't label its pods. */}}
{{- define "quorate.fullname" -}}
{{- $name := include "quorate.name" . }}
{{- $default := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- .Values.fullnameOverride | default $default | replace "." "-" | trunc 52 | trimSuffix "-" }}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: {{ include "quorate.name" . | quote }}
{{- if not .Values.plainManifest }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
{{- end }}

{{/* Takes the root, and the kind of job. The services and the disruption budget must not select a job's pod. */}}
{{- define "quorate.jobSelector" -}}
app.kubernetes.io/name: {{ include "quorate.name" (first .) }}-{{ last . }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- end }}

{{/* The name of a CronJob has at most 52 characters. */}}
{{- define "quorate.backupName" -}}
{{ include "quorate.fullname" . | trunc 45 | trimSuffix "-" }}-backup
{{- end }}

{{/* Takes `root`, and optionally `name` or `suffix`, `namespace`, `labels` and `annotations`. */}}
{{- define "quorate.metadata" -}}
{{- $labels := include "quorate.selector" .root | fromYaml -}}
metadata:
  name: {{ .name | default (print (include "quorate.fullname" .root) (.suffix | default "")) }}
  {{- if not .root.Values.plainManifest }}
  {{- $_ := set $labels "app.kubernetes.io/managed-by" .root.Release.Service }}
  {{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_") }}
  namespace: {{ .namespace | default .root.Release.Namespace | quote }}
  {{- end }}
  labels: {{- merge $labels (.labels | default dict) .root.Values.commonLabels | toYaml | nindent 4 }}
  {{- with merge dict (.annotations | default dict) .root.Values.commonAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{- define "quorate.size" -}}
{{ eq .Values.architecture "standalone" | ternary 1 (int .Values.replica.replicaCount) }}
{{- end }}

{{/* The namespace, for use in a container's variables. */}}
{{- define "quorate.namespace" -}}
{{ .Values.plainManifest | ternary "$(NAMESPACE)" .Release.Namespace }}
{{- end }}

{{- define "quorate.domain" -}}
{{ include "quorate.fullname" . }}-nodes.{{ include "quorate.namespace" . }}.svc
{{- end }}

{{/* `helm upgrade --reuse-values` leaves out the defaults of values that the installed chart lacks. */}}
{{- define "quorate.sharedPort" -}}
{{ .Values.master.containerPorts.shared | default 6380 }}
{{- end }}

{{- define "quorate.members" -}}
{{- range $number := include "quorate.size" . | int | until }}
{{- if $number }},{{ end }}
{{- include "quorate.fullname" $ }}-{{ $number }}.{{ include "quorate.domain" $ }}:
{{- $.Values.master.containerPorts.redis }}
{{- end }}
{{- end }}

{{- define "quorate.passwordSecret" -}}
{{ tpl .Values.auth.existingSecret . | default (include "quorate.fullname" .) }}
{{- end }}

{{- define "quorate.userSecret" -}}
{{ tpl .Values.auth.acl.userSecret . | default (print (include "quorate.fullname" .) "-users") }}
{{- end }}
