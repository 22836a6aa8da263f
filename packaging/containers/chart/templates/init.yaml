{{- if gt (int .Values.replicationFactor) (int .Values.data.replicas) }}
{{- fail "replicationFactor must not exceed data.replicas" }}
{{- end }}
{{- /* A hook would not do: with --wait it runs after the nodes are ready, and they are not before it has run. */}}
{{- if .Release.IsInstall }}
apiVersion: batch/v1
kind: Job
metadata: { name: init }
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      {{- include "meridian.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: init
          {{- include "meridian.container" . | nindent 10 }}
          args: [cluster, init, --if-needed, --replication-factor={{ .Values.replicationFactor }}, --timeout=300]
          env:
            - { name: MERIDIAN_CERTS, value: /run/certs }
            - { name: MERIDIAN_CLUSTER, value: {{ include "meridian.accessNodes" . | quote }} }
          volumeMounts:
            - { name: certs, mountPath: /run/certs, readOnly: true }
      volumes:
        - { name: certs, secret: { secretName: meridian-superuser, defaultMode: 0440 } }
{{- end }}
