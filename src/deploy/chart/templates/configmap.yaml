apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (dict "root" .) }}
data:
  quorate.toml: | {{- include "quorate.configFile" . | trim | nindent 4 }}
  {{- if not .Values.plainManifest }}
    {{- /* The list is not in the pod template or its checksum, so a change of size restarts no pod. */}}
    peers = {{ include "quorate.members" . | splitList "," | toJson }}
    join = {{ include "quorate.members" . | splitList "," | toJson }}
  # The next hook compares its list with this one.
  members: {{ include "quorate.members" . | quote }}
  {{- end }}
  {{- if (.Values.restore).from }}
  # The next upgrade may not ask for another restore.
  restore: {{ toJson .Values.restore | quote }}
  {{- end }}
  {{- if .Values.auth.acl.enabled }}
  users.acl: |
    {{- range .Values.auth.acl.users }}
    {{- $state := has (dig "enabled" true .) (list true "on") | ternary "on" "off" }}
    {{- $rules := list (dig "keys" "~*" .) (dig "channels" "&*" .) (dig "commands" "+@all -@admin" .) }}
    user {{ .username }} {{ $state }} password-file=/users/{{ .username }} {{ compact $rules | join " " }}
    {{- end }}
  {{- end }}
  {{- if or .Values.standby.existingSecret .Values.tls.authClients }}
  standby.toml: |
    {{- if .Values.standby.existingSecret }}
    cacert = "/standby/ca.crt"
    password-file = "/standby/redis-password"
    {{- else }}
    cacert = "/secrets/ca.crt"
    {{- if .Values.auth.enabled }}
    password-file = "/secrets/client.password"
    {{- end }}
    {{- end }}
    {{- if .Values.tls.authClients }}
    cert = "/secrets/tls.crt"
    key = "/secrets/tls.key"
    {{- end }}
  {{- end }}
