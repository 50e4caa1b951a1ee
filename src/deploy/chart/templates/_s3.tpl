{{/*
The login to S3, for the nodes, the backups and a restore. The operator's extra variables and volumes go along, because
they may hold a login or a proxy.
*/}}

{{- define "quorate.s3Secret" -}}
{{- with .Values.archive.existingSecret -}}
envFrom:
  - secretRef: { name: {{ tpl . $ | quote }} }
{{- end }}
{{- end }}

{{- define "quorate.s3Variables" -}}
{{- with .Values.archive.region }}
- { name: AWS_REGION, value: {{ quote . }} }
{{- end }}
{{- with .Values.archive.endpoint }}
- { name: AWS_ENDPOINT_URL_S3, value: {{ quote . }} }
{{- end }}
{{- if .Values.archive.caSecret }}
- { name: AWS_CA_BUNDLE, value: /archive/ca.crt }
{{- end }}
{{- with .Values.master.extraEnvVars }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "quorate.s3Mounts" -}}
{{- if .Values.archive.caSecret }}
- { name: archive, mountPath: /archive, readOnly: true }
{{- end }}
{{- with .Values.master.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "quorate.s3Volumes" -}}
{{- with .Values.archive.caSecret }}
- name: archive
  secret: { secretName: {{ tpl . $ | quote }}, defaultMode: {{ include "quorate.secretMode" $ }} }
{{- end }}
{{- with .Values.master.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
