# docs/start/kubernetes.md explains the installation and the operations. Only store.url is required.

image:
  # deploy/container/build gives the image this name. Set the name that it has in your registry.
  repository: localhost/aquifer
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with credentials for the registry.
  pullSecrets: []

# The number of pods. Every pod is a broker, and its node id is the number at the end of its name.
replicas: 3
# The first 1, 3 or 5 pods are also the controllers. This number cannot change after the installation.
controllers: 3
# Ids that `aquifer node decommission` has removed. An upgrade that would delete any other pod fails.
decommissioned: []

store:
  # s3://BUCKET/PREFIX, hdfs://NAMESERVICE/PATH, or file:///PATH on a volume that all pods share.
  url: ""
  s3:
    # Such as https://minio.example.com:9000, or a list with the URL of each server.
    endpoint: ""
    # A Secret with the credentials, and the names of its two keys.
    existingSecret: ""
    accessKeyKey: access-key
    secretKeyKey: secret-key
    # A Secret whose key ca.crt has the private CA of the endpoint.
    caSecret: ""

wal:
  # mirror, mirror-fast, local or object. A single pod needs local or object.
  mode: mirror

# Each pod has one volume for its write-ahead log, spool, disk cache and metadata. Use local NVMe drives.
# If the storage class does not enforce the size, set wal.spool.size, which also limits the disk cache.
# Kubernetes does not allow changes to these values after the installation.
persistence:
  # Default: the cluster's default storage class.
  storageClass: ""
  size: 50Gi

# Nodes authenticate each other with certificates on the internal port.
internalTls:
  # A Secret with either a CA that issues the certificates (tls.crt and tls.key), or the certificates from
  # `aquifer certs` (ca.pem and node-ID.pem). Default: Helm generates a CA at the installation.
  # Set this if you use `helm template` or Argo CD, which would generate another CA every time.
  existingSecret: ""

# TLS for all Kafka listeners.
tls:
  # A Secret with tls.crt and tls.key. Setting it enables TLS.
  existingSecret: ""
  # The Secret's key with the CA's certificate. Set it to "" if a public CA issued the certificate.
  caKey: ca.crt
  # The Secret's key with both the private key and the certificate chain, if it has one.
  # The nodes then use a renewed certificate without a restart.
  keystoreKey: ""
  # A Secret with tls.crt and tls.key: the client certificate of the aquifer command in the pods.
  # Default, if the listener requires a certificate: the one in existingSecret.
  clientSecret: ""
  # Whether the HTTP port uses TLS too.
  http: false

# SCRAM authentication and ACLs for all Kafka listeners.
sasl:
  # A Secret with one key for each user that a new cluster starts with; the value is the password.
  # Setting it enables SASL.
  existingSecret: ""
  # The user in that Secret who has all permissions. The aquifer command in the pods logs in as this user.
  admin: admin

# Users and groups from LDAP or Active Directory. It needs sasl.existingSecret. With TLS, it also enables PLAIN.
ldap:
  # Such as ldaps://dc1.example.org. Setting it enables the directory.
  urls: []
  # openldap (the default) or active-directory.
  schema: ""
  bindDn: ""
  userBaseDn: ""
  # Default: userBaseDn.
  groupBaseDn: ""
  # A Secret whose key password has the password of bindDn. A change needs no restart.
  existingSecret: ""
  # A Secret whose key ca.crt has the private CA of the servers.
  caSecret: ""

audit:
  # Such as /var/lib/aquifer/audit.log, on the pod's volume. Setting it enables the audit log. Nothing rotates the file.
  file: ""
  # Whether successful logins are recorded.
  logins: false
  # The topics whose reads and writes are recorded, as names or prefixes, such as "payments*".
  topics: []
  # continue (the default), or reject to refuse access to those topics while the file is unwritable.
  onFailure: ""
  # A Secret whose key secret makes the log tamper-evident.
  existingSecret: ""

crl:
  # A Secret whose key crl.pem has the certificate revocation lists for all TLS ports. The nodes reload it without a restart.
  existingSecret: ""

erasure:
  # The time within which removed records leave all storage, for topics that do not set their own. 0 sets no deadline.
  maxDelayMs: 0

# A listener for clients outside Kubernetes, with one Service for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # NodePort: broker N has the port firstNodePort + N.
  firstNodePort: 31090
  # LoadBalancer: the port of every load balancer.
  port: 9094
  # The host that brokers advertise, in which {id} stands for the node id, such as kafka-{id}.example.com.
  # Default for NodePort: the IP address of the pod's Kubernetes node.
  host: ""
  # Alternatively, one host for each broker, in the order of their ids.
  hosts: []
  # Annotations of the Services, in which {id} and {host} stand for the broker's id and advertised host.
  annotations: {}
  # Local preserves the clients' addresses for ACLs and quotas. A NodePort is then open only on the pod's node.
  trafficPolicy: Local
  # LoadBalancer: the networks that may connect. Default: all networks.
  sourceRanges: []
  # Without SASL, every client that reaches the listener can read and delete all data.
  allowUnauthenticated: false

# Further options from docs/reference/configuration.md, such as `num.partitions: 6`.
config: {}
# Options whose values are in Secrets, such as `http.password: {name: aquifer-http, key: password}`.
secretConfig: {}

# Whether two pods must (required) or should (preferred) run on different Kubernetes nodes.
# With preferred, the failure of one host can destroy all copies of an acknowledged record.
antiAffinity: required
racks:
  # The rack of each Kubernetes node on which a pod can run, such as `worker-1: rack-a`. It sets broker.rack.
  byNode: {}
  # A node label, such as topology.kubernetes.io/zone, over whose values the pods are spread evenly.
  topologyKey: ""
nodeAffinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# A CPU limit would delay heartbeats. A node sizes its caches and buffers by the memory limit, so keep the request equal to it.
# 2Gi is enough for about 200 MB/s; see docs/operate/tuning.md#options-for-high-throughput.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# How long a pod that is being deleted waits for `aquifer node safe-to-stop` before it shuts down regardless.
# The termination grace period is 240 seconds longer.
safeToStopSeconds: 300
# RollingUpdate, or OnDelete to restart the pods yourself.
updateStrategy: RollingUpdate
# The pause between two pods of a rolling update. It should cover the time for which DNS caches a pod's old address.
minReadySeconds: 30
# Whether a PodDisruptionBudget limits evictions to one pod at a time.
disruptionBudget: true

# On OpenShift, remove the three ids with deploy/helm/examples/openshift.values.yaml.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# The name of the StatefulSet, and the prefix of all other names. Default: derived from the release's name.
fullnameOverride: ""
clusterDomain: cluster.local
# An existing ServiceAccount, for example one with an identity for the object store. The pods need no permissions.
serviceAccountName: ""
podAnnotations: {}
podLabels: {}
# Additions to the node's container, for example for a keytab or Hadoop's configuration files.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
