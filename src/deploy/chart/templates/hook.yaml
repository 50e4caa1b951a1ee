{{- /*
Sets the members before Helm changes the number of pods, and waits until those that leave have left.

A rollback runs the hook as it was rendered for the older revision, so only the running hook can tell whether the size
changes. If it does not, a failure is a warning: the upgrade may be the one that repairs the cluster. For the same
reason the pod starts without the secrets and the service account, which that upgrade may be about to create.
*/}}
{{- if not .Values.plainManifest }}
{{- $annotations := dict
  "helm.sh/hook" "pre-upgrade,pre-rollback"
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
-}}
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (dict "root" . "suffix" "-members" "annotations" $annotations) }}
data:
  WANTED: {{ include "quorate.members" . | quote }}
  # For a release without a ConfigMap: after a failed installation, or at the first sync of Argo CD.
  PREVIOUS: {{ include "quorate.members" . | quote }}
---
{{- $_ := set $annotations "helm.sh/hook-weight" "1" }}
apiVersion: batch/v1
kind: Job
{{ include "quorate.metadata" (dict "root" . "suffix" "-members" "annotations" $annotations) }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: {{ int .Values.hook.timeoutSeconds }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- $labels := include "quorate.jobSelector" (list . "members") | fromYaml }}
      labels: {{- merge $labels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{ toJson .Values.hook.podAnnotations }}
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" . | nindent 6 }}
      {{- if not .Values.serviceAccount.create }}
      serviceAccountName: {{ .Values.serviceAccount.name | default "default" | quote }}
      {{- end }}
      containers:
        - name: members
          {{- include "quorate.container" . | nindent 10 }}
          args: [members, set, $(WANTED), --at=$(WANTED), --previous=$(PREVIOUS), --wait]
          envFrom:
            - configMapRef: { name: {{ include "quorate.fullname" . }}-members }
          env:
            - name: PREVIOUS
              valueFrom: { configMapKeyRef: { name: {{ include "quorate.fullname" . }}, key: members, optional: true } }
            {{- $login := print (include "quorate.loginSettings" .) "\ntls-only: true" }}
            {{- include "quorate.variables" $login | trim | nindent 12 }}
          resources:
            requests: { cpu: 10m }
            limits: { cpu: 500m, memory: 128Mi }
          volumeMounts:
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes: {{- include "quorate.secretsVolume" (dict "root" . "optional" true) | nindent 8 }}
{{- end }}
