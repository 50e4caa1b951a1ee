{{/* What the pods of the nodes and of the jobs have in common. */}}

{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# The variables of services would begin with QUORATE_, as settings do.
enableServiceLinks: false
securityContext: {{- include "quorate.securityContext" (list . .Values.master.podSecurityContext) | nindent 2 }}
{{- with concat (.Values.global.imagePullSecrets | default list) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values.master "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
{{- $image := .Values.image }}
{{- $path := list (.Values.global.imageRegistry | default $image.registry) $image.repository | compact | join "/" }}
{{- if $image.digest -}}
image: "{{ $path }}@{{ $image.digest }}"
{{- else -}}
image: "{{ $path }}{{ if ne (toString $image.tag) "latest" }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}"
{{- end }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- /* Without the pod's user the image starts as root, and its entry point changes to user 10001. */}}
{{- if .Values.master.podSecurityContext.enabled }}
command: [quorate]
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
{{- $context := .Values.master.containerSecurityContext }}
{{- if not .Values.master.podSecurityContext.enabled }}
{{- /* Without capabilities, the entry point can't change the user. */}}
{{- $context = merge (deepCopy $context) (dict "runAsUser" 10001 "runAsGroup" 10001) }}
{{- end }}
securityContext: {{- include "quorate.securityContext" (list . $context) | nindent 2 }}
{{- end }}

{{/* Takes the root, and the name of the file in `scripts` that the container runs. */}}
{{- define "quorate.scriptContainer" -}}
{{- $command := list "sh" "-c" ((first .).Files.Get (print "scripts/" (last .))) }}
{{- set (include "quorate.container" (first .) | fromYaml) "command" $command | toYaml }}
{{- end }}

{{- define "quorate.serviceAccount" -}}
{{- if or .Values.serviceAccount.create .Values.serviceAccount.name -}}
serviceAccountName: {{ .Values.serviceAccount.name | default (include "quorate.fullname" .) | quote }}
{{- end }}
{{- end }}

{{/* Takes the root and a security context. OpenShift assigns users and groups itself. */}}
{{- define "quorate.securityContext" -}}
{{- $root := first . }}
{{- $context := (last .).enabled | ternary (omit (last .) "enabled") dict }}
{{- $adapt := (($root.Values.global.compatibility).openshift).adaptSecurityContext | default "auto" }}
{{- $isOpenShift := $root.Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") $isOpenShift) }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- toYaml $context }}
{{- end }}

{{/* Secrets belong to root. With fsGroup the node can read them in mode 0440; otherwise it needs 0444. */}}
{{- define "quorate.secretMode" -}}
{{ with .Values.master.podSecurityContext }}{{ if and .enabled .fsGroup }}288{{ else }}292{{ end }}{{ end }}
{{- end }}

{{/* Takes `root`, and `optional` for a pod that must start even if a secret is missing. */}}
{{- define "quorate.secretsVolume" -}}
{{- $values := .root.Values -}}
- name: secrets
  projected:
    defaultMode: {{ include "quorate.secretMode" .root }}
    sources:
      {{- if $values.auth.enabled }}
      - secret:
          name: {{ include "quorate.passwordSecret" .root | quote }}
          optional: {{ .optional }}
          items:
            - key: {{ $values.auth.existingSecretPasswordKey | default "redis-password" | quote }}
              path: client.password
      {{- end }}
      - secret:
          {{- if $values.tls.existingSecret }}
          name: {{ tpl $values.tls.existingSecret .root | quote }}
          optional: {{ .optional }}
          items:
            - { key: {{ quote $values.tls.certFilename }}, path: tls.crt }
            - { key: {{ quote $values.tls.certKeyFilename }}, path: tls.key }
            - { key: {{ quote $values.tls.certCAFilename }}, path: ca.crt }
          {{- else }}
          {{- $generated := print (include "quorate.fullname" .root) "-cluster" }}
          name: {{ tpl $values.clusterSecret.existingSecret .root | default $generated | quote }}
          optional: {{ .optional }}
          items:
            - { key: cluster.secret, path: cluster.secret }
          {{- end }}
{{- end }}
