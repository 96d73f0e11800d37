# Three nodes on HDFS with Kerberos. Copy this file to inventory.yml.
# Relative paths start at its directory. For all variables, run: ansible-doc -t role aquifer.bare_metal.aquifer
aquifer:
  hosts:
    # Clients use the host names. With only one network, delete aquifer_internal_address.
    broker-1.example.com:
      aquifer_node_id: 1
      aquifer_internal_address: 198.51.100.11
    broker-2.example.com:
      aquifer_node_id: 2
      aquifer_internal_address: 198.51.100.12
    broker-3.example.com:
      aquifer_node_id: 3
      aquifer_internal_address: 198.51.100.13
  vars:
    ansible_user: admin
    # A path on the control host. To install a package instead, set `aquifer_package: PATH.deb`.
    aquifer_binary: files/aquifer
    # The mount point of the NVMe drive. The node does not start unless the drive is mounted.
    aquifer_wal_mount: /srv/nvme0
    # These files are installed below /etc/aquifer.
    aquifer_files:
      # A directory with core-site.xml and hdfs-site.xml.
      - { src: files/hadoop, dest: hadoop }
      # Encrypt it with: ansible-vault encrypt files/aquifer.keytab
      - { src: files/aquifer.keytab, dest: aquifer.keytab }
      # Without this entry, the node uses the host's /etc/krb5.conf.
      - { src: files/krb5.conf, dest: krb5.conf }
    # Any options from docs/reference/configuration.md.
    aquifer_options:
      store.url: hdfs://nameservice/aquifer/cluster-1
      store.hdfs.config.dir: /etc/aquifer/hadoop
      store.hdfs.principal: aquifer@EXAMPLE.COM
      store.hdfs.keytab: /etc/aquifer/aquifer.keytab
      wal.dir: "{{ aquifer_wal_mount }}/aquifer/wal"
      metadata.dir: "{{ aquifer_wal_mount }}/aquifer/metadata"
      # Any topic can be restored as it was on each of the last 7 days. The store keeps expired records that much longer.
      store.journal.keep.ms: 604800000
      # For Iceberg tables of topics: their warehouse, and the registry of Avro and Protobuf schemas.
      # table.store.url: hdfs://nameservice/warehouse/topics
      # console.schema.registry.url: https://registry.example.com:8081
      # The nominal replica count of new topics. Monitoring tools compare it with min.insync.replicas.
      default.replication.factor: 3
      min.insync.replicas: 2
