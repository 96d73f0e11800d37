# One pod that keeps its objects on its own volume, for a first trial without an object store.
replicas: 1
controllers: 1
wal:
  mode: local
store:
  url: file:///var/lib/aquifer/store
persistence:
  size: 10Gi
