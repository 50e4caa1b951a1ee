{{/* The pod of a node. Nothing here may depend on the number of pods, so that a change of size restarts none. */}}

{{- define "quorate.nodePod" -}}
{{- $name := include "quorate.fullname" . }}
{{- $master := .Values.master }}
{{- $selector := include "quorate.selector" . }}
{{- /* `helm upgrade --reuse-values` leaves out the defaults of values that the installed chart lacks. */}}
{{- $wait := dig "majorityWaitSeconds" 79200 $master | int }}
{{- $restore := .Values.restore | default dict }}
{{- $isFromVolume := and (not (empty $restore.from)) (not (hasPrefix "s3://" $restore.from)) }}
{{- $placement := include "quorate.placementVariables" . | trim }}
{{- include "quorate.pod" . }}
{{- include "quorate.serviceAccount" . | nindent 0 }}
# The time for preStop counts too.
terminationGracePeriodSeconds: {{ add $wait $master.terminationGracePeriodSeconds }}
affinity: {{- include "quorate.affinity" . | nindent 2 }}
topologySpreadConstraints:
  {{- range $master.topologySpreadConstraints }}
  {{- $all := dict "matchLabels" (fromYaml $selector) }}
  - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $all) | toJson }}
  {{- else }}
  # Pods that may share machines are spread evenly over them.
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels: {{- nindent 8 $selector }}
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq $master.zoneSpread "hard" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector:
      matchLabels: {{- nindent 8 $selector }}
  {{- end }}
{{- if $restore.from }}
initContainers:
  - name: restore
    {{- include "quorate.scriptContainer" (list . "restore") | nindent 4 }}
    {{- include "quorate.s3Secret" . | nindent 4 }}
    env:
      - name: POD
        valueFrom: { fieldRef: { fieldPath: metadata.name } }
      - { name: FROM, value: {{ print (ternary "/backups/" "" $isFromVolume) $restore.from | quote }} }
      - { name: BEFORE, value: {{ $restore.before | default "" | quote }} }
      {{- include "quorate.s3Variables" . | nindent 6 }}
    resources: {{- toYaml $master.resources | nindent 6 }}
    volumeMounts:
      - { name: data, mountPath: /data }
      - { name: tmp, mountPath: /tmp }
      {{- if $isFromVolume }}
      - { name: backups, mountPath: /backups, readOnly: true }
      {{- end }}
      {{- include "quorate.s3Mounts" . | nindent 6 }}
{{- end }}
containers:
  - name: quorate
    {{- if $placement }}
    {{- $container := include "quorate.container" . | fromYaml }}
    {{- $program := $container.command | default (list "quorate-entrypoint") }}
    {{- $command := concat (list "sh" "-c" (.Files.Get "scripts/start") "start") $program }}
    {{- set $container "command" $command | toYaml | nindent 4 }}
    {{- else }}
    {{- include "quorate.container" . | nindent 4 }}
    {{- end }}
    # An image before 0.5.0 refuses this flag. It would ignore the variable, and the service could not reach it.
    args: [$(QUORATE_PORT), --shared-port=$(QUORATE_SHARED_PORT){{ with .Values.recovery }}, --{{ . }}{{ end }}]
    {{- include "quorate.s3Secret" . | nindent 4 }}
    env:
      - name: POD
        valueFrom: { fieldRef: { fieldPath: metadata.name } }
      # Empty unless Kubernetes copies the zone of the machine to its pods.
      - name: QUORATE_AVAILABILITY_ZONE
        valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
      {{- with $placement }}
      {{- nindent 6 . }}
      {{- end }}
      {{- if .Values.plainManifest }}
      - name: NAMESPACE
        valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
      - name: QUORATE_PEERS
        value: {{ include "quorate.members" . }}
      - name: QUORATE_JOIN
        value: $(QUORATE_PEERS)
      {{- end }}
      {{- include "quorate.nodeSettings" . | include "quorate.variables" | trim | nindent 6 }}
      {{- if not (or ($master.resources.limits).memory (hasKey .Values.config "max-process-memory")) }}
      # Without a limit, the node would count on all the memory of the machine.
      - name: QUORATE_MAX_PROCESS_MEMORY
        valueFrom: { resourceFieldRef: { resource: requests.memory } }
      {{- end }}
      {{- include "quorate.s3Variables" . | nindent 6 }}
    resources: {{- toYaml $master.resources | nindent 6 }}
    ports:
      # The service finds this name in each pod, so it also reaches the pods of a chart that had only one port.
      - { name: redis, containerPort: {{ include "quorate.sharedPort" . }} }
      - { name: node, containerPort: {{ $master.containerPorts.redis }} }
      {{- if .Values.sentinel.enabled }}
      - { name: sentinel, containerPort: 26379 }
      {{- end }}
      - { name: http, containerPort: 9121 }
    # It answers while the node reads its data, so no startup probe is needed.
    # It does not answer during a long request, so the failures must outlast the longest one.
    livenessProbe:
      httpGet: { path: /healthz, port: http }
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: {{ div $master.terminationGracePeriodSeconds 10 | max 36 }}
      terminationGracePeriodSeconds: {{ int $master.terminationGracePeriodSeconds }}
    # During a long request new connections go to the other nodes. Open connections stay.
    readinessProbe:
      httpGet: { path: /readyz, port: http }
      periodSeconds: 2
      timeoutSeconds: 2
      failureThreshold: 2
    lifecycle:
      preStop:
        exec:
          {{- $script := .Files.Get "scripts/pre-stop" }}
          command: {{- list "sh" "-c" $script "pre-stop" (toString $wait) | toYaml | nindent 12 }}
    volumeMounts:
      - { name: data, mountPath: /data }
      - { name: tmp, mountPath: /tmp }
      - { name: config, mountPath: /config, readOnly: true }
      - { name: secrets, mountPath: /secrets, readOnly: true }
      {{- if .Values.auth.acl.enabled }}
      - { name: users, mountPath: /users, readOnly: true }
      {{- end }}
      {{- if .Values.standby.existingSecret }}
      - { name: standby, mountPath: /standby, readOnly: true }
      {{- end }}
      {{- include "quorate.s3Mounts" . | nindent 6 }}
volumes:
  {{- if not $master.persistence.enabled }}
  - { name: data, emptyDir: {} }
  {{- end }}
  - { name: tmp, emptyDir: {} }
  - { name: config, configMap: { name: {{ $name }} } }
  {{- include "quorate.secretsVolume" (dict "root" . "optional" false) | nindent 2 }}
  {{- if .Values.auth.acl.enabled }}
  # In one volume, the rules and the passwords change together.
  - name: users
    projected:
      defaultMode: {{ include "quorate.secretMode" $ }}
      sources:
        - secret: { name: {{ include "quorate.userSecret" . | quote }} }
        - configMap: { name: {{ $name }}, items: [{ key: users.acl, path: .acl }] }
  {{- end }}
  {{- with .Values.standby.existingSecret }}
  - name: standby
    secret: { secretName: {{ tpl . $ | quote }}, defaultMode: {{ include "quorate.secretMode" $ }} }
  {{- end }}
  {{- if $isFromVolume }}
  - { name: backups, persistentVolumeClaim: { claimName: {{ tpl .Values.backup.existingClaim . | quote }} } }
  {{- end }}
  {{- include "quorate.s3Volumes" . | nindent 2 }}
{{- end }}

{{/* The variables for scripts/start. Defaults get none, so that a list which grows by them restarts no pod. */}}
{{- define "quorate.placementVariables" -}}
{{- range $number, $priority := .Values.replica.leaderPriorities }}
{{- if int64 $priority }}
- { name: PRIORITY_OF_POD_{{ $number }}, value: {{ int64 $priority | quote }} }
{{- end }}
{{- end }}
{{- range $number, $zone := .Values.replica.availabilityZones }}
{{- if $zone }}
{{- /* Kubernetes expands $(NAME) in a variable, and reads $$ as $. */}}
- { name: ZONE_OF_POD_{{ $number }}, value: {{ replace "$" "$$" $zone | quote }} }
{{- end }}
{{- end }}
{{- end }}

{{/*
The operator's affinity, and the rule that keeps the pods apart. A spread alone would not: it ignores a drained
machine, and moves no pod back. Pods that share a machine already may have too few machines for the rule.
*/}}
{{- define "quorate.affinity" -}}
{{- $affinity := deepCopy (.Values.master.affinity | default dict) }}
{{- $preset := .Values.master.podAntiAffinityPreset }}
{{- $isHard := or (eq (toString $preset) "hard") (not (or $preset (include "quorate.sharedMachines" .))) }}
{{- if and $isHard (not $affinity.podAntiAffinity) }}
{{- $pods := dict "matchLabels" (include "quorate.selector" . | fromYaml) }}
{{- $rules := list (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods) }}
{{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" $rules) }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
