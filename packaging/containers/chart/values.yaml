# docs/operating/containers.md has the commands that make the three secrets with certificates.
image: meridian
imagePullSecrets: []

# The replicas of each chunk. Only the installation reads this.
replicationFactor: 2

# The configuration of all nodes, such as `backup.url: s3://my-bucket/meridian`.
settings: {}
# A secret with further variables of all nodes, such as MERIDIAN_S3__SECRET_ACCESS_KEY.
environmentSecret: ""
# The account of the pods, for an `s3.role`.
serviceAccountName: ""

# The type of the service `sql`, which clients use.
serviceType: ClusterIP

access:
  replicas: 3
  resources:
    requests: { cpu: "1", memory: 4Gi }
    limits: { memory: 4Gi }
  storage: 20Gi
  storageClassName: ""
  nodeSelector: {}
  tolerations: []

data:
  replicas: 3
  # Without this or a CPU limit, a node would take one shard for each core of its machine.
  shards: 2
  resources:
    requests: { cpu: "1", memory: 4Gi }
    limits: { memory: 4Gi }
  storage: 100Gi
  storageClassName: ""
  nodeSelector: {}
  tolerations: []
