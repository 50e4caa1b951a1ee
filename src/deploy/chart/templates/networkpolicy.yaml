{{- define "quorate.allowedPods" -}}
{{- if or .ingressNSMatchLabels .ingressNSPodMatchLabels -}}
- podSelector: { matchLabels: {{ toJson .ingressNSPodMatchLabels }} }
  {{- with .ingressNSMatchLabels }}
  namespaceSelector: { matchLabels: {{ toJson . }} }
  {{- end }}
{{- end }}
{{- end }}

{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: {{ .Values.master.containerPorts.redis }}
        - port: {{ include "quorate.sharedPort" . }}
        {{- if .Values.sentinel.enabled }}
        - port: 26379
        {{- end }}
      {{- if not $policy.allowExternal }}
      from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
        {{- range list "members" "backup" }}
        - podSelector:
            matchLabels: {{- include "quorate.jobSelector" (list $ .) | nindent 14 }}
        {{- end }}
        - podSelector:
            matchLabels: { {{ include "quorate.fullname" . }}-client: "true" }
        {{- include "quorate.allowedPods" $policy | nindent 8 }}
      {{- end }}
    {{- $scrapers := include "quorate.allowedPods" $policy.metrics }}
    {{- if and .Values.metrics.enabled (or $policy.metrics.allowExternal $scrapers) }}
    - ports:
        - port: 9121
      {{- with $scrapers }}
      from: {{- nindent 8 . }}
      {{- end }}
    {{- end }}
    {{- with $policy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
