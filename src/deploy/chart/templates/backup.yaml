{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
{{- $name := include "quorate.fullname" . }}
{{- $labels := include "quorate.jobSelector" (list . "backup") | fromYaml -}}
apiVersion: batch/v1
kind: CronJob
{{ include "quorate.metadata" (dict "root" . "name" (include "quorate.backupName" .)) }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: {{ quote $backup.timeZone }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that never ends would hold back all later ones.
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        metadata:
          labels: {{- merge $labels .Values.commonLabels | toYaml | nindent 12 }}
          annotations: {{ toJson $backup.podAnnotations }}
        spec:
          restartPolicy: Never
          {{- include "quorate.pod" . | nindent 10 }}
          {{- include "quorate.serviceAccount" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "quorate.scriptContainer" (list . "backup") | nindent 14 }}
              {{- include "quorate.s3Secret" . | nindent 14 }}
              env:
                - { name: NAME, value: {{ quote $name }} }
                - { name: MEMBERS, value: {{ include "quorate.members" . | quote }} }
                - { name: FOLDER, value: {{ $backup.url | default "/backups" | trimSuffix "/" | quote }} }
                - { name: KEEP, value: {{ int $backup.keep | quote }} }
                {{- $login := print (include "quorate.loginSettings" .) "\ntls-only: true" }}
                {{- include "quorate.variables" $login | trim | nindent 16 }}
                {{- include "quorate.s3Variables" . | nindent 16 }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: secrets, mountPath: /secrets, readOnly: true }
                {{- if $backup.existingClaim }}
                - { name: backups, mountPath: /backups }
                {{- end }}
                {{- include "quorate.s3Mounts" . | nindent 16 }}
          volumes:
            - { name: tmp, emptyDir: {} }
            {{- include "quorate.secretsVolume" (dict "root" . "optional" false) | nindent 12 }}
            {{- with $backup.existingClaim }}
            - { name: backups, persistentVolumeClaim: { claimName: {{ tpl . $ | quote }} } }
            {{- end }}
            {{- include "quorate.s3Volumes" . | nindent 12 }}
{{- end }}
