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
  type: {{ .Values.serviceType }}
  selector: { app: meridian, role: access }
  ports:
    - { name: sql, port: 5433 }
    - { name: http, port: 5434 }
