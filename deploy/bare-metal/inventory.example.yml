# Three nodes on MinIO, or on another S3 service, with TLS and a private CA. Copy this file to inventory.yml.
# Relative paths start at its directory. For all variables, run: ansible-doc -t role aquifer.bare_metal.aquifer
aquifer:
  hosts:
    broker-1.example.com:
      ansible_host: 192.0.2.11
      aquifer_node_id: 1
      aquifer_host_options: { broker.rack: room-a }
    broker-2.example.com:
      ansible_host: 192.0.2.12
      aquifer_node_id: 2
      aquifer_host_options: { broker.rack: room-b }
    broker-3.example.com:
      ansible_host: 192.0.2.13
      aquifer_node_id: 3
      aquifer_host_options: { broker.rack: room-c }
      # For a host with twice the capacity of the others:
      # aquifer_broker_weight: 200
  vars:
    ansible_user: admin
    # A path on the control host. To install a package instead, set `aquifer_package: PATH.deb`.
    aquifer_binary: files/aquifer
    # The mount point of the NVMe drive. The node does not start unless the drive is mounted.
    aquifer_wal_mount: /srv/nvme0
    # These files are installed below /etc/aquifer.
    aquifer_files:
      - { src: files/store-ca.pem, dest: store-ca.pem }
    # Any options from docs/reference/configuration.md.
    aquifer_options:
      store.url: s3://aquifer/cluster-1
      # One URL, or a list with the URL of each server of the store.
      store.s3.endpoint: https://s3.example.com:9000
      store.s3.ca.file: /etc/aquifer/store-ca.pem
      store.s3.access.key: aquifer
      wal.dir: "{{ aquifer_wal_mount }}/aquifer/wal"
      metadata.dir: "{{ aquifer_wal_mount }}/aquifer/metadata"
      # Any topic can be restored as it was on each of the last 7 days. The store keeps expired records that much longer.
      store.journal.keep.ms: 604800000
      # For Iceberg tables of topics: their warehouse, and the registry of Avro and Protobuf schemas.
      # table.store.url: s3://warehouse/topics
      # console.schema.registry.url: https://registry.example.com:8081
      # The nominal replica count of new topics. Monitoring tools compare it with min.insync.replicas.
      default.replication.factor: 3
      min.insync.replicas: 2
    # Define the variable with the output of: ansible-vault encrypt_string --stdin-name vault_store_secret_key
    aquifer_secret_options:
      store.s3.secret.key: "{{ vault_store_secret_key }}"
