{{- /* The alerts that only Kubernetes has the data for. Takes `root` and `job`. */}}
{{- define "quorate.podAlerts" -}}
name: quorate-kubernetes
rules:
  - alert: QuoratePodsShareMachine
    expr: count by (job, machine) (up{job={{ quote .job }}, machine!=""}) > 1
    for: 10m
    labels: { severity: warning }
    annotations:
      summary: "Several pods of {{ .job }} run on {{ "{{ $labels.machine }}" }}, and would fail together"
      runbook: docs/operate/kubernetes.md#machines
  {{- if (.root.Values.backup).enabled }}
  {{- $cronJob := printf "{namespace=%q, cronjob=%q}" .root.Release.Namespace (include "quorate.backupName" .root) }}
  # These metrics come from kube-state-metrics.
  - alert: QuorateBackupFailed
    expr: >-
      kube_cronjob_status_last_schedule_time{{ $cronJob }}
      unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
    for: 1h
    labels: { severity: warning }
    annotations:
      summary: "A backup of {{ .job }} has been due for an hour, and has not succeeded"
      runbook: docs/operate/kubernetes.md#back-up
  {{- end }}
{{- end }}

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
        - { action: replace, targetLabel: machine, sourceLabels: [__meta_kubernetes_pod_node_name] }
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
{{- $own := include "quorate.podAlerts" (dict "root" $ "job" $job) | fromYaml }}
{{- $_ := set $alerts "groups" (append $alerts.groups $own) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "quorate.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
