# Three pods on local volumes, with TLS, SCRAM and a NodePort for each broker.
store:
  url: s3://aquifer/cluster-1
  s3:
    endpoint: https://minio.example.com:9000
    existingSecret: aquifer-store
persistence:
  storageClass: aquifer-local
tls:
  existingSecret: aquifer-tls
sasl:
  existingSecret: aquifer-users
external:
  enabled: true
