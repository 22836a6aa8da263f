{{- range $role := list "access" "data" }}
{{- $set := get $.Values $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: {{ $role }} }
spec:
  serviceName: meridian
  replicas: {{ $set.replicas }}
  # No node is ready before a majority of the access nodes runs.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods asks no budget, and would take a second pod while one is down.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app: meridian, role: {{ $role }} }
  template:
    metadata:
      labels: { app: meridian, role: {{ $role }} }
    spec:
      {{- include "meridian.pod" $ | nindent 6 }}
      {{- with $.Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      nodeSelector: {{ toJson $set.nodeSelector }}
      tolerations: {{ toJson $set.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: meridian, role: {{ $role }} }
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: meridian, role: {{ $role }} }
      containers:
        - name: meridian
          {{- include "meridian.container" $ | nindent 10 }}
          args: [start, --role={{ $role }}, "--name=$(POD)", "--cluster-advertise=$(POD).meridian:5435"]
          envFrom:
            - configMapRef: { name: meridian }
            {{- with $.Values.environmentSecret }}
            - secretRef: { name: {{ quote . }} }
            {{- end }}
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - name: MERIDIAN_NODE__ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- if eq $role "access" }}
            - { name: MERIDIAN_SQL__ADVERTISE, value: "$(POD).meridian:5433" }
            {{- else }}
            - { name: MERIDIAN_DATA__SHARDS, value: {{ quote $set.shards }} }
            {{- end }}
          ports:
            {{- if eq $role "access" }}
            - { name: sql, containerPort: 5433 }
            - { name: http, containerPort: 5434 }
            {{- end }}
            - { name: cluster, containerPort: 5435 }
            - { name: admin, containerPort: 5436 }
          livenessProbe: { httpGet: { path: /health/live, port: admin }, timeoutSeconds: 5 }
          readinessProbe:
            httpGet: { path: /health/ready, port: admin }
            timeoutSeconds: 3
            {{- if eq $role "access" }}
            periodSeconds: 5
            {{- else }}
            # Ready means that the node's replicas are in sync. No client's traffic depends on it, only the budget.
            periodSeconds: 2
            failureThreshold: 1
            {{- end }}
          resources: {{ toJson $set.resources }}
          volumeMounts:
            - { name: folder, mountPath: /var/lib/meridian }
            - { name: certs, mountPath: /run/certs, readOnly: true }
      volumes:
        - { name: certs, secret: { secretName: meridian-{{ $role }}, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata: { name: folder }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ quote $set.storage }} } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: {{ $role }} }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: meridian, role: {{ $role }} }
{{- end }}
