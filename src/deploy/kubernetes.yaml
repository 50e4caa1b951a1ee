# Three nodes in any namespace. They need your image, and the secret "quorate": see docs/operate/kubernetes.md.
# src/deploy/build-manifest generates this file from the Helm chart.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  # Unlike maxUnavailable, this still protects the majority after `kubectl scale` has deleted the pods of members.
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorate"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
data:
  quorate.toml: |
---
# For clients: the nodes that are ready, on the port where each says that it is the master.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorate"
  ports:
    - { name: redis, port: 9000, targetPort: redis }
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
# Gives each node a name. On its own port, only the leader says that it is the master.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels:
    app.kubernetes.io/component: nodes
    app.kubernetes.io/name: quorate
spec:
  clusterIP: None
  # A node is not ready until others have found it.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "quorate"
  ports:
    - { name: redis, port: 9000 }
    - { name: shared, port: 6380 }
    - { name: sentinel, port: 26379, targetPort: sentinel }
    - { name: http, port: 9121, targetPort: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  serviceName: quorate-nodes
  # `kubectl scale` changes only the pods, and not the members of the cluster.
  replicas: 3
  # The first node is not ready without the others. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorate"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
      annotations:
        checksum/config: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
    spec:
      automountServiceAccountToken: false
      # The variables of services would begin with QUORATE_, as settings do.
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      # The time for preStop counts too.
      terminationGracePeriodSeconds: 79560
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: quorate
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        # Pods that may share machines are spread evenly over them.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "quorate"
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "quorate"
      containers:
        - name: quorate
          image: "registry.example/quorate"
          imagePullPolicy: IfNotPresent
          command: [quorate]
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          # An image before 0.5.0 refuses this flag. It would ignore the variable, and the service could not reach it.
          args: [$(QUORATE_PORT), --shared-port=$(QUORATE_SHARED_PORT)]
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # Empty unless Kubernetes copies the zone of the machine to its pods.
            - name: QUORATE_AVAILABILITY_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: QUORATE_PEERS
              value: quorate-0.quorate-nodes.$(NAMESPACE).svc:9000,quorate-1.quorate-nodes.$(NAMESPACE).svc:9000,quorate-2.quorate-nodes.$(NAMESPACE).svc:9000
            - name: QUORATE_JOIN
              value: $(QUORATE_PEERS)
            - name: QUORATE_ADVERTISE
              value: "$(POD).quorate-nodes.$(NAMESPACE).svc"
            - name: QUORATE_CONFIG
              value: "/config/quorate.toml"
            - name: QUORATE_DATA
              value: "/data"
            - name: QUORATE_HTTP
              value: "0.0.0.0:9121"
            - name: QUORATE_LISTEN
              value: "0.0.0.0"
            - name: QUORATE_PASSWORD_FILE
              value: "/secrets/client.password"
            - name: QUORATE_PORT
              value: "9000"
            - name: QUORATE_SECRET_FILE
              value: "/secrets/cluster.secret"
            - name: QUORATE_SENTINEL_NAME
              value: "mymaster"
            - name: QUORATE_SENTINEL_PORT
              value: "26379"
            - name: QUORATE_SHARED_PORT
              value: "6380"
            - name: QUORATE_TLS_NAMES
              value: "quorate,quorate.$(NAMESPACE),quorate.$(NAMESPACE).svc,quorate.$(NAMESPACE).svc.cluster.local"
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
          ports:
            # The service finds this name in each pod, so it also reaches the pods of a chart that had only one port.
            - { name: redis, containerPort: 6380 }
            - { name: node, containerPort: 9000 }
            - { name: sentinel, containerPort: 26379 }
            - { name: http, containerPort: 9121 }
          # It answers while the node reads its data, so no startup probe is needed.
          # It does not answer during a long request, so the failures must outlast the longest one.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 36
            terminationGracePeriodSeconds: 360
          # During a long request new connections go to the other nodes. Open connections stay.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    #!/bin/sh
                    # Delays the stop of a node while the majority needs it, for at most $1 seconds.
                    deadline=$(($(date +%s) + $1))
                    # This name is deleted with the release, so that `helm uninstall` ends the wait.
                    node=$QUORATE_ADVERTISE:$QUORATE_PORT
                    # A node that is silent or has no majority this many times in a row is not needed.
                    failures_max=5
                    failures=0
                    until quorate can-stop "$node" || [ $failures = $failures_max ] || [ "$(date +%s)" -ge $deadline ]; do
                        case $(quorate status "$node") in
                        *' of '[12]' nodes vote'*) break ;; # One or two nodes can never spare one.
                        *'majority   reached'*) failures=0 ;;
                        *) failures=$((failures + 1)) ;;
                        esac
                        sleep 1
                    done
                    # The service stops sending new clients before the node stops taking them.
                    sleep 5
                  - pre-stop
                  - "79200"
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /config, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: config, configMap: { name: quorate } }
        - name: secrets
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: "quorate"
                  optional: false
                  items:
                    - key: "client.password"
                      path: client.password
              - secret:
                  name: "quorate"
                  optional: false
                  items:
                    - { key: cluster.secret, path: cluster.secret }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: "10Gi" }
