{{- $name := include "quorate.fullname" . }}
{{- $master := .Values.master }}
{{- $selector := include "quorate.selector" . -}}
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
    type: {{ if .Values.recovery }}OnDelete{{ else }}RollingUpdate{{ end }}
  selector:
    matchLabels: {{- nindent 6 $selector }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $master.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- $annotations := dict "checksum/config" (include "quorate.configFile" . | sha256sum) }}
      {{- if and .Values.metrics.enabled (not .Values.metrics.serviceMonitor.enabled) }}
      {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121") }}
      {{- end }}
      annotations: {{- mergeOverwrite $annotations $master.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      {{- if or .Values.serviceAccount.create .Values.serviceAccount.name }}
      serviceAccountName: {{ .Values.serviceAccount.name | default $name | quote }}
      {{- end }}
      terminationGracePeriodSeconds: {{ int $master.terminationGracePeriodSeconds }}
      {{- with $master.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $master.topologySpreadConstraints }}
        {{- $all := dict "matchLabels" (fromYaml $selector) }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $all) | toJson }}
        {{- else }}
        # A machine each, unless there are fewer machines than pods.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- nindent 14 $selector }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq $master.zoneSpread "hard" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- nindent 14 $selector }}
        {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args: [$(QUORATE_PORT){{ with .Values.recovery }}, --{{ . }}{{ end }}]
          {{- with .Values.archive.existingSecret }}
          envFrom:
            - secretRef: { name: {{ tpl . $ | quote }} }
          {{- end }}
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if .Values.plainManifest }}
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: QUORATE_PEERS
              value: {{ include "quorate.members" . }}
            - name: QUORATE_JOIN
              value: $(QUORATE_PEERS)
            {{- end }}
            {{- include "quorate.nodeSettings" . | include "quorate.variables" | trim | nindent 12 }}
            {{- if not (or ($master.resources.limits).memory (hasKey .Values.config "max-process-memory")) }}
            # Without a limit, the node would count on all the memory of the machine.
            - name: QUORATE_MAX_PROCESS_MEMORY
              valueFrom: { resourceFieldRef: { resource: requests.memory } }
            {{- end }}
            {{- with .Values.archive.region }}
            - { name: AWS_REGION, value: {{ quote . }} }
            {{- end }}
            {{- with .Values.archive.endpoint }}
            - { name: AWS_ENDPOINT_URL_S3, value: {{ quote . }} }
            {{- end }}
            {{- if .Values.archive.caSecret }}
            - { name: AWS_CA_BUNDLE, value: /archive/ca.crt }
            {{- end }}
            {{- with $master.extraEnvVars }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml $master.resources | nindent 12 }}
          ports:
            - { name: redis, containerPort: {{ $master.containerPorts.redis }} }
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
          # During a long request new connections go to the other nodes. Open connections stay.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # The service stops sending new clients before the node stops taking them.
            preStop:
              sleep: { seconds: 5 }
          {{- $logins := dict "archive" .Values.archive.caSecret "standby" .Values.standby.existingSecret }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            {{- if .Values.auth.acl.enabled }}
            - { name: users, mountPath: /users, readOnly: true }
            {{- end }}
            {{- range $volume, $secret := $logins }}
            {{- if $secret }}
            - { name: {{ $volume }}, mountPath: /{{ $volume }}, readOnly: true }
            {{- end }}
            {{- end }}
            {{- with $master.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if not $master.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
        - { name: tmp, emptyDir: {} }
        - { name: config, configMap: { name: {{ $name }} } }
        {{- include "quorate.secretsVolume" (dict "root" . "optional" false) | nindent 8 }}
        {{- if .Values.auth.acl.enabled }}
        # In one volume, the rules and the passwords change together.
        - name: users
          projected:
            defaultMode: {{ include "quorate.secretMode" $ }}
            sources:
              - secret: { name: {{ include "quorate.userSecret" . | quote }} }
              - configMap: { name: {{ $name }}, items: [{ key: users.acl, path: .acl }] }
        {{- end }}
        {{- range $volume, $secret := $logins }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: { secretName: {{ tpl $secret $ | quote }}, defaultMode: {{ include "quorate.secretMode" $ }} }
        {{- end }}
        {{- end }}
        {{- with $master.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
