{{- $name := include "quorate.fullname" . }}
{{- $master := .Values.master }}
{{- $selector := include "quorate.selector" . }}
{{- $labels := merge (fromYaml $selector) $master.podLabels .Values.commonLabels }}
{{- $annotations := dict "checksum/config" (include "quorate.configFile" . | sha256sum) }}
{{- if and .Values.metrics.enabled (not .Values.metrics.serviceMonitor.enabled) }}
{{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121") }}
{{- end }}
{{- $_ := mergeOverwrite $annotations $master.podAnnotations }}
{{- $pod := include "quorate.nodePod" . }}
{{- $strategy := coalesce (and .Values.recovery "OnDelete") ($master.updateStrategy).type "RollingUpdate" }}
{{- if not .Values.plainManifest }}
{{- /* By this checksum, the next upgrade knows which pods it would restart. */}}
{{- $checksum := list $labels $annotations (fromYaml $pod) | toJson | sha256sum }}
{{- $_ := set $annotations "checksum/pod" $checksum }}
{{- if eq $strategy "RollingUpdate" }}
{{- include "quorate.checkUpdate" (dict "root" . "checksum" $checksum) }}
{{- end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  serviceName: {{ $name }}-nodes
  # `kubectl scale` changes only the pods, and not the members of the cluster.
  replicas: {{ include "quorate.size" . }}
  # The first node is not ready without the others. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ $strategy }}
  selector:
    matchLabels: {{- nindent 6 $selector }}
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
      annotations: {{- toYaml $annotations | nindent 8 }}
    spec: {{- nindent 6 $pod }}
  {{- with $master.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with .annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        {{- with coalesce $.Values.global.storageClass .storageClass $.Values.global.defaultStorageClass }}
        storageClassName: {{ trimPrefix "-" . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ toJson .size }} }
  {{- end }}
  {{- end }}
