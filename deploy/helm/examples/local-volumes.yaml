# A storage class and one local volume. Copy the volume once for each Kubernetes node that runs a pod.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: aquifer-local
provisioner: kubernetes.io/no-provisioner
# The scheduler then chooses the node and the volume together.
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: aquifer-worker-1
spec:
  storageClassName: aquifer-local
  capacity:
    storage: 50Gi
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  local:
    path: /srv/nvme0/aquifer
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [worker-1]}
