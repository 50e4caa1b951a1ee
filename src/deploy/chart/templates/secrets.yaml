{{- /*
Each secret is the given value, or else the one that is stored, or else a new one. They are separate objects, so that an
application can be given one without the others. Like the volumes, they outlive the release.
*/}}
{{- $name := include "quorate.fullname" . }}
{{- $secrets := dict }}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $key := .Values.auth.existingSecretPasswordKey | default "redis-password" }}
{{- $_ := set $secrets $name (dict $key ((.Values.global.redis).password | default .Values.auth.password)) }}
{{- end }}

{{- if and .Values.auth.acl.enabled (not .Values.auth.acl.userSecret) }}
{{- $passwords := dict }}
{{- range .Values.auth.acl.users }}
{{- $_ := set $passwords .username .password }}
{{- end }}
{{- $_ := set $secrets (print $name "-users") $passwords }}
{{- end }}

{{- if not (or .Values.clusterSecret.existingSecret .Values.tls.existingSecret) }}
{{- $_ := set $secrets (print $name "-cluster") (dict "cluster.secret" .Values.clusterSecret.value) }}
{{- end }}

{{- range $secret, $given := $secrets }}
{{- $stored := (lookup "v1" "Secret" $.Release.Namespace $secret).data | default dict }}
---
apiVersion: v1
kind: Secret
{{ include "quorate.metadata" (dict "root" $ "name" $secret "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data:
  {{- range $key, $value := $given }}
  {{- $new := randAlphaNum 32 }}
  {{- if eq $key "cluster.secret" }}
  {{- /* The format of `quorate secret`: 32 bytes, and the first 4 of their hash. */}}
  {{- $bytes := randBytes 32 | b64dec }}
  {{- $new = printf "quorate-%x%s\n" $bytes (sha256sum $bytes | trunc 8) }}
  {{- end }}
  {{ quote $key }}: {{ coalesce $value (get $stored $key | b64dec) $new | b64enc | quote }}
  {{- end }}
{{- end }}
