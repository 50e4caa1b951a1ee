{{- with .Values.serviceAccount }}
{{- if .create -}}
apiVersion: v1
kind: ServiceAccount
{{ include "quorate.metadata" (dict "root" $ "name" .name "annotations" .annotations) }}
automountServiceAccountToken: false
{{- end }}
{{- end }}
