{{- if .Values.pdb.create -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  # Unlike maxUnavailable, this still protects the majority after `kubectl scale` has deleted the pods of members.
  {{- $size := include "quorate.size" . | int }}
  {{- /* The majority of two pods is both. */}}
  minAvailable: {{ eq $size 2 | ternary 2 (sub $size .Values.pdb.maxUnavailable) }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
