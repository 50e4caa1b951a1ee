# Three nodes in any namespace. They need your image, and the secret `quorate`: see docs/operate/install.md.

# For clients: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: redis, port: 9000, targetPort: redis }
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
# Gives each node a name.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels: { app.kubernetes.io/name: quorate }
spec:
  clusterIP: None
  # A node is not ready until others have found it.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: redis, port: 9000, targetPort: redis }
    - { name: sentinel, port: 26379, targetPort: sentinel }
    - { name: http, port: 9121, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  serviceName: quorate-nodes
  # Those of QUORATE_PEERS. Another number does not change the members.
  replicas: 3
  # The first node is not ready without the others. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate }
    spec:
      automountServiceAccountToken: false
      # The variables of services would begin with QUORATE_, as settings do.
      enableServiceLinks: false
      # A node finishes its running request before it stops. That takes at most 260 s plus twice script-timeout.
      terminationGracePeriodSeconds: 360
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # A machine each, unless there are fewer than three; a zone each if possible.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app.kubernetes.io/name: quorate }
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: quorate }
      containers:
        - name: quorate
          image: registry.example/quorate
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: DOMAIN, value: quorate-nodes.$(NAMESPACE).svc }
            # A volume belongs to the list that it was first started with.
            - name: QUORATE_PEERS
              value: quorate-0.$(DOMAIN):9000,quorate-1.$(DOMAIN):9000,quorate-2.$(DOMAIN):9000
            - { name: QUORATE_ADVERTISE, value: $(POD).$(DOMAIN) }
            - { name: QUORATE_SECRET_FILE, value: /secrets/cluster.secret }
            - { name: QUORATE_PASSWORD_FILE, value: /secrets/client.password }
            - { name: QUORATE_TLS_NAMES, value: "quorate,quorate.$(NAMESPACE),quorate.$(NAMESPACE).svc" }
            # Clients in Sentinel mode learn the leader's name here, without a login.
            - { name: QUORATE_SENTINEL_PORT, value: "26379" }
            # For the probes and Prometheus, without a login. No page shows a key or a value.
            - { name: QUORATE_HTTP, value: "0.0.0.0:9121" }
            - { name: QUORATE_STRONG_DATABASES, value: auto }
            # Change these together with the memory and the storage below.
            - { name: QUORATE_MAX_MEMORY, value: 512mb }
            - { name: QUORATE_MAX_MEMORY_CLIENTS, value: 512mb }
            - { name: QUORATE_PROTO_MAX_BULK_LEN, value: 64mb }
            - { name: QUORATE_CLIENT_QUERY_BUFFER_LIMIT, value: 128mb }
            - { name: QUORATE_MAX_REPLY_SIZE, value: 128mb }
          resources:
            requests: { cpu: 250m, memory: 2Gi }
            limits: { memory: 2Gi }
          ports:
            - { name: redis, containerPort: 9000 }
            - { name: sentinel, containerPort: 26379 }
            - { name: http, containerPort: 9121 }
          # It answers while the node reads its data, so no startup probe is needed.
          # It does not answer during a long request, so the failures must outlast the longest one.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 36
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
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: secrets
          # 288 is the mode 0440.
          secret: { secretName: quorate, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
