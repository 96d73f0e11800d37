---
argument_specs:
  inventory:
    short_description: The variables of an inventory of Aquifer hosts
    description:
      - All variables of the collection. Their defaults are in defaults/main.yml of this role.
      - A relative path on the control host starts at the inventory's directory.
      - >-
        The collection manages the hosts of the group C(aquifer). Node options keep their names from docs/reference/configuration.md,
        and are set in C(aquifer_options), C(aquifer_host_options) and C(aquifer_secret_options).
    options:
      aquifer_node_id:
        description: The id of the node (C(node.id)). It must be unique and must never change.
        type: int
        required: true
      aquifer_address:
        description: >-
          The address or host name at which clients reach this host. The default is the address that Ansible connects to. If the host
          itself resolves the name to a loopback address, the node listens on all interfaces.
        type: str
      aquifer_internal_address:
        description: >-
          The address or host name at which other nodes reach this host, for WAL mirroring and the metadata quorum. The default is
          C(aquifer_address).
        type: str
      aquifer_process_roles:
        description: The roles of the node (C(process.roles)). Make 1, 3 or 5 of the hosts controllers.
        type: str
        choices: ["broker,controller", broker, controller]
        default: broker,controller
      aquifer_broker_weight:
        description: >-
          The capacity of this broker relative to the other brokers (C(broker.weight)), from 1 to 10000. Automatic balancing gives
          a broker with 200 twice the load of a broker with 100.
        type: int
        default: 100
      aquifer_kafka_port:
        description: The port of the default C(PLAINTEXT) listener. It is not used if C(aquifer_listeners) is set.
        type: int
        default: 9092
      aquifer_internal_port:
        description: The port for traffic between nodes, which uses mutual TLS.
        type: int
        default: 9093
      aquifer_listeners:
        description: >-
          The listeners for Kafka clients. For C(SSL) and C(SASL_SSL) each host gets a certificate. For C(SASL_SSL) and
          C(SASL_PLAINTEXT) clients authenticate with SCRAM. To change a running cluster, add the new listener, run C(site), move
          the clients, and then remove the old listener. The default is one C(PLAINTEXT) listener.
        type: list
        elements: dict
        options:
          protocol:
            description: The security protocol.
            type: str
            choices: [PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL]
            required: true
          port:
            description: The TCP port.
            type: int
            required: true
          name:
            description: The listener name, as used in C(listener.name.NAME.*) options. The default is the protocol.
            type: str
      aquifer_keystore:
        description: >-
          The path on the control host of this host's keystore for TLS listeners. It is a C(.pem) file with the key and the
          certificates, or a C(.p12) file whose password is C(ssl.keystore.password) in C(aquifer_secret_options). By default
          C(aquifer certs) creates a keystore, and clients must trust C(ca.pem) in C(aquifer_certs_dir).
        type: path
      aquifer_certificate_names:
        description: >-
          The host names and addresses in this host's generated certificate. Include every name that clients connect to. The default
          is the host's name in the inventory, and C(aquifer_address).
        type: list
        elements: str
      aquifer_users:
        description: >-
          SCRAM users. Each has a C(name) and a C(password); keep the password in a vault. C(mechanisms) defaults to both SCRAM
          mechanisms, and C(absent=true) deletes the user. Users who are not listed are left unchanged.
        type: list
        elements: dict
        default: []
      aquifer_acls:
        description: >-
          ACLs, in the format that C(docs/operate/security.md#managing-users-and-acls-from-a-file) describes for
          C(aquifer access apply). ACLs that are not listed are left unchanged.
        type: list
        elements: dict
        default: []
      aquifer_other_site:
        description: >-
          The other cluster of a primary and its standby. The inventories of both sites set it, with the same C(name), C(user) and
          C(password). C(site) installs the link's file, and creates its user and ACLs. The playbook C(standby) creates the link.
        type: dict
        options:
          bootstrap_servers:
            description: The brokers of the other site, each as C(HOST:PORT). It is required.
            type: list
            elements: str
          password:
            description: The password of the link's user; keep it in a vault. It is required.
            type: str
          ca_file:
            description: The path on the control host of a PEM file with the other site's CA. By default the system's CAs are trusted.
            type: path
          name:
            description: The name of the link. The default is C(main).
            type: str
          user:
            description: The SCRAM user of the link. The default is C(link).
            type: str
          protocol:
            description: The security protocol of the other site's listener. The default is C(SASL_SSL).
            type: str
            choices: [SASL_SSL, SASL_PLAINTEXT]
          rate:
            description: The limit of the copy in bytes per second, such as C(500MiB). The default for a new link is C(100MiB).
            type: str
          topics: { description: The patterns of the topics to copy. The default is all., type: list, elements: str }
          exclude_topics: { description: The patterns of the topics that are not copied., type: list, elements: str }
          groups: { description: The patterns of the groups whose positions are copied. The default is all., type: list, elements: str }
          exclude_groups: { description: The patterns of the groups whose positions are not copied., type: list, elements: str }
      aquifer_ldap:
        description: >-
          The directory with the users and their groups. Set C(password_file), or put C(ldap.bind.password) in
          C(aquifer_secret_options). Unless a listener uses C(SASL_PLAINTEXT), clients can then also authenticate with PLAIN
          and their directory password.
        type: dict
        options:
          urls:
            description: The servers (C(ldap.url)).
            type: list
            elements: str
          schema:
            description: The kind of directory (C(ldap.schema)). The default is C(openldap).
            type: str
            choices: [openldap, active-directory]
          bind_dn:
            description: The service account (C(ldap.bind.dn)).
            type: str
          password_file:
            description: >-
              The path on the control host of a file with the service account's password, which ansible-vault may have encrypted.
              A change restarts no node.
            type: path
          user_base_dn:
            description: The subtree of the users (C(ldap.user.base.dn)).
            type: str
          group_base_dn:
            description: The subtree of the groups (C(ldap.group.base.dn)). The default is the subtree of the users.
            type: str
          ca_file:
            description: The path on the control host of a PEM file with the servers' CA. By default the system's CAs are trusted.
            type: path
      aquifer_audit:
        description: >-
          The audit log, which any of these keys enables. To make it tamper-evident, put C(audit.secret) in C(aquifer_secret_options).
        type: dict
        options:
          log:
            description: A file, or C(journal) (C(audit.log)). The default is C(/var/log/aquifer/audit.log).
            type: str
          logins:
            description: Whether successful logins are recorded (C(audit.logins)).
            type: bool
          topics:
            description: The topics whose reads and writes are recorded (C(audit.access.topics)).
            type: list
            elements: str
          on_failure:
            description: Whether those topics are served while the log is unwritable (C(audit.on.failure)).
            type: str
            choices: [continue, reject]
      aquifer_crl_files:
        description: >-
          The paths on the control host of certificate revocation lists in PEM format, for all TLS ports (C(ssl.crl.location)).
          C(site) installs changed lists without a restart.
        type: list
        elements: path
        default: []
      aquifer_erase_delay_ms:
        description: The erasure deadline of all topics that do not set their own (C(log.erase.max.delay.ms)); 0 sets none.
        type: int
        default: 0
      aquifer_options:
        description: >-
          Node options for all hosts, such as C(store.url). They override the options that the collection derives,
          which include C(node.id), C(process.roles), C(listeners), C(listener.*), C(controller.quorum.bootstrap.servers),
          C(http.listen), C(metadata.dir) and C(wal.dir).
        type: dict
        default: {}
      aquifer_host_options:
        description: Node options for one host or group, such as C(broker.rack). They override C(aquifer_options).
        type: dict
        default: {}
      aquifer_secret_options:
        description: >-
          Node options that are secrets, such as C(store.s3.secret.key). Keep them in a vault. They are written to a file that
          only root can read, and systemd passes them to the node.
        type: dict
        default: {}
      aquifer_files:
        description: >-
          Files that the node needs, such as a CA, a keytab, Hadoop's files or the properties of a link. Each entry has C(dest), a
          path below C(/etc/aquifer), and either C(content) or C(src). C(src) is a file or a directory on the control host, which
          C(ansible-vault) may have encrypted. The file with the C(dest) C(krb5.conf) replaces C(/etc/krb5.conf) for the node.
        type: list
        elements: dict
        default: []
      aquifer_package:
        description: >-
          The path of a C(.deb) or an C(.rpm) on the control host. The hosts install it instead of the binary, and need no package
          repository.
          Certificates are created on the control host, so install the package there too or set C(aquifer_binary).
        type: path
      aquifer_binary:
        description: >-
          The path of the C(aquifer) binary on the control host. It is copied to the hosts, and creates the certificates on
          the control host. C(site), C(upgrade) and C(replace) require it unless C(aquifer_package) is set.
        type: path
      aquifer_certs_dir:
        description: >-
          The directory on the control host for the CA and the nodes' certificates. The first run creates it. Back it up and
          keep it secret, because anyone with its keys can join the cluster as a node. The default is C(certs) next to the inventory.
        type: path
      aquifer_wal_mount:
        description: >-
          The mount point of the disk that holds C(wal.dir), such as C(/srv/nvme0). If it is set, the node does not start unless
          that disk is mounted. By default the mount point is not checked.
        type: path
      aquifer_wal_submounts:
        description: >-
          The directories in C(wal.dir) on which other disks are mounted. The node does not start unless these disks are mounted.
        type: list
        elements: str
        choices: [cache, spool, mirror]
        default: []
      aquifer_firewalld_zone:
        description: >-
          The firewalld zone, such as C(internal), in which the node's ports are opened. Ports on a loopback address are not
          opened. By default the firewall is not changed.
        type: str
      aquifer_user_id:
        description: >-
          The user id and group id with which the user C(aquifer) is created; 0 selects a free id. Set it if C(store.url) is
          a directory that the hosts share.
        type: int
        default: 0
      aquifer_start_limit_seconds:
        description: How long to wait after a start for C(/readyz) to return 200.
        type: int
        default: 300
      aquifer_gate_limit_seconds:
        description: How long to wait, before and after each restart, for the cluster to be healthy.
        type: int
        default: 600
      aquifer_clock_warn_seconds:
        description: Warn if a host's clock differs from the control host's by more than this.
        type: int
        default: 5
      aquifer_skip_checks:
        description: >-
          The checks that a run omits, such as C(store) during an outage. A check that fails prints its name, and
          deploy/bare-metal/README.md lists all of them.
        type: list
        elements: str
        default: []

      # The arguments of single playbooks, which deploy/bare-metal/README.md describes. Set them with -e.
      aquifer_host: { description: The host on which the playbook acts., type: raw }
      aquifer_remove_data: { description: Whether C(uninstall) deletes the WAL and the metadata., type: bool }
      aquifer_accept_loss: { description: Whether C(uninstall) and C(force_quorum) continue although data may be lost., type: bool }
      aquifer_confirm_force: { description: Whether C(force_quorum) changes the cluster., type: bool }
      aquifer_without_store: { description: Whether C(force_quorum) works without the object store., type: bool }
      aquifer_confirm_switch: { description: Whether C(switch) changes the clusters., type: bool }
      aquifer_confirm_restore: { description: Whether C(restore) changes the cluster., type: bool }
      aquifer_discard_metadata: { description: Whether C(restore) continues although a controller has metadata., type: bool }
      aquifer_fence_running: { description: Whether C(restore) and C(force_quorum) shut down a running cluster., type: bool }
      aquifer_restore_point: { description: The point that C(restore) restores., type: raw }
      aquifer_restore_at: { description: The value of C(aquifer restore --at)., type: raw }
      aquifer_offset_gap: { description: The value of C(aquifer restore --offset-gap)., type: raw }
      aquifer_check_all: { description: Accepted for compatibility. C(aquifer restore) always checks all objects., type: bool }
      aquifer_accept_missing: { description: Whether to pass C(--accept-missing) to C(aquifer restore)., type: bool }
