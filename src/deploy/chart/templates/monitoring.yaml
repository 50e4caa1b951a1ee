{{- /* The alerts need one job for each cluster, with a name that begins with "quorate". */}}
{{- $job := printf "quorate/%s/%s" .Release.Namespace (include "quorate.fullname" .) }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "quorate.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec:
  namespaceSelector:
    matchNames: [{{ quote $.Release.Namespace }}]
  selector:
    matchLabels: {{- include "quorate.selector" $ | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      interval: {{ .interval }}
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ quote $job }} }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- end }}

{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- /* Each release has a copy of the rules, which must not fire for the others. */}}
{{- $alerts := $.Files.Get "alerts.yml" | fromYaml }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (printf "(%s) and on (job) up{job=%q}" .expr $job) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "quorate.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
