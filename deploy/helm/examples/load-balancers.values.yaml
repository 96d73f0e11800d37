# Six pods in three racks on HDFS, with a load balancer for each broker, and certificates from existing Secrets.
replicas: 6
controllers: 5
store:
  url: hdfs://site/aquifer
persistence:
  storageClass: aquifer-local
internalTls:
  existingSecret: aquifer-internal
tls:
  existingSecret: aquifer-tls
  keystoreKey: tls-combined.pem
  http: true
sasl:
  existingSecret: aquifer-users
external:
  enabled: true
  type: LoadBalancer
  host: kafka-{id}.example.com
  annotations:
    external-dns.alpha.kubernetes.io/hostname: "{host}"
  sourceRanges: [192.0.2.0/24]
racks:
  topologyKey: topology.kubernetes.io/zone
  byNode: {worker-1: a, worker-2: a, worker-3: b, worker-4: b, worker-5: c, worker-6: c}
config:
  num.partitions: 6
  store.hdfs.config.dir: /etc/hadoop
secretConfig:
  http.password: {name: aquifer-http, key: password}
extraVolumes:
  - {name: hadoop, configMap: {name: hadoop}}
extraVolumeMounts:
  - {name: hadoop, mountPath: /etc/hadoop, readOnly: true}
