{{- $service := .Values.master.service -}}
# For clients: the nodes that are ready, on the port where each says that it is the master.
apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "annotations" $service.annotations) }}
spec:
  type: {{ $service.type }}
  {{- if semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version }}
  # Clients get a pod of their own zone while one is ready.
  {{- /* Older versions refuse the synonym PreferSameZone, and `helm template` does not know the cluster's version. */}}
  trafficDistribution: PreferClose
  {{- end }}
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: redis, port: {{ $service.ports.redis }}, targetPort: redis }
    {{- if .Values.sentinel.enabled }}
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- end }}
---
# Gives each node a name. On its own port, only the leader says that it is the master.
apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "suffix" "-nodes" "labels" (dict "app.kubernetes.io/component" "nodes")) }}
spec:
  clusterIP: None
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  # A node is not ready until others have found it.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: redis, port: {{ .Values.master.containerPorts.redis }} }
    - { name: shared, port: {{ include "quorate.sharedPort" . }} }
    {{- if .Values.sentinel.enabled }}
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- end }}
    - { name: http, port: 9121, targetPort: http }
