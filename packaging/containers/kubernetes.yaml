# Three access nodes and three data nodes with TLS, and two replicas of each chunk, for a namespace of their own.
# docs/operating/containers.md has the commands that make the three secrets.
apiVersion: v1
kind: ConfigMap
metadata: { name: meridian }
data:
  MERIDIAN_NODE__CERTS: /run/certs
  MERIDIAN_CLUSTER__LISTEN: 0.0.0.0:5435
  MERIDIAN_CLUSTER__JOIN: access-0.meridian:5435,access-1.meridian:5435,access-2.meridian:5435
  MERIDIAN_LOG__FORMAT: json
---
# The names by which nodes find one another, also before they are ready.
apiVersion: v1
kind: Service
metadata: { name: meridian }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: meridian }
  ports:
    - { name: cluster, port: 5435 }
    - { name: admin, port: 5436 }
---
# Clients reach any access node that is ready.
apiVersion: v1
kind: Service
metadata: { name: sql }
spec:
  selector: { app: meridian, role: access }
  ports:
    - { name: sql, port: 5433 }
    - { name: http, port: 5434 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: access }
spec:
  serviceName: meridian
  replicas: 3
  # No node is ready before a majority of the access nodes runs.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods asks no budget, and would take a second pod while one is down.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app: meridian, role: access }
  template:
    metadata:
      labels: { app: meridian, role: access }
    spec:
      # The variables of the service `meridian` would be taken for configuration.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: meridian, role: access }
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: meridian, role: access }
      containers:
        - name: meridian
          image: meridian
          imagePullPolicy: IfNotPresent
          args: [start, --role=access, "--name=$(POD)", "--cluster-advertise=$(POD).meridian:5435"]
          envFrom: [{ configMapRef: { name: meridian } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - name: MERIDIAN_NODE__ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - { name: MERIDIAN_SQL__ADVERTISE, value: "$(POD).meridian:5433" }
          ports:
            - { name: sql, containerPort: 5433 }
            - { name: http, containerPort: 5434 }
            - { name: cluster, containerPort: 5435 }
            - { name: admin, containerPort: 5436 }
          livenessProbe: { httpGet: { path: /health/live, port: admin }, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /health/ready, port: admin }, timeoutSeconds: 3, periodSeconds: 5 }
          resources:
            requests: { cpu: "1", memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: folder, mountPath: /var/lib/meridian }
            - { name: certs, mountPath: /run/certs, readOnly: true }
      volumes:
        - { name: certs, secret: { secretName: meridian-access, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata: { name: folder }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: access }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: meridian, role: access }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: data }
spec:
  serviceName: meridian
  replicas: 3
  # No node is ready before a majority of the access nodes runs.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods asks no budget, and would take a second pod while one is down.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app: meridian, role: data }
  template:
    metadata:
      labels: { app: meridian, role: data }
    spec:
      # The variables of the service `meridian` would be taken for configuration.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: meridian, role: data }
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: meridian, role: data }
      containers:
        - name: meridian
          image: meridian
          imagePullPolicy: IfNotPresent
          args: [start, --role=data, "--name=$(POD)", "--cluster-advertise=$(POD).meridian:5435"]
          envFrom: [{ configMapRef: { name: meridian } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - name: MERIDIAN_NODE__ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            # Without this or a CPU limit, a node takes one shard for each core of its machine.
            - { name: MERIDIAN_DATA__SHARDS, value: "2" }
          ports:
            - { name: cluster, containerPort: 5435 }
            - { name: admin, containerPort: 5436 }
          livenessProbe: { httpGet: { path: /health/live, port: admin }, timeoutSeconds: 5 }
          # Ready means that the node's replicas are in sync. No client's traffic depends on it, only the budget below.
          readinessProbe:
            httpGet: { path: /health/ready, port: admin }
            timeoutSeconds: 3
            periodSeconds: 2
            failureThreshold: 1
          resources:
            requests: { cpu: "1", memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: folder, mountPath: /var/lib/meridian }
            - { name: certs, mountPath: /run/certs, readOnly: true }
      volumes:
        - { name: certs, secret: { secretName: meridian-data, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata: { name: folder }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: data }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: meridian, role: data }
---
apiVersion: batch/v1
kind: Job
metadata: { name: init }
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, fsGroup: 999 }
      containers:
        - name: init
          image: meridian
          imagePullPolicy: IfNotPresent
          args: [cluster, init, --if-needed, --replication-factor=2, --timeout=300]
          env:
            - { name: MERIDIAN_CERTS, value: /run/certs }
            - { name: MERIDIAN_CLUSTER, value: "access-0.meridian:5435,access-1.meridian:5435,access-2.meridian:5435" }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: certs, mountPath: /run/certs, readOnly: true }
      volumes:
        - { name: certs, secret: { secretName: meridian-superuser, defaultMode: 0440 } }
