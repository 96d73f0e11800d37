---
# Defaults of the inventory variables, which meta/argument_specs.yml describes. aquifer_node_id has no default.
aquifer_address: "{{ ansible_host | default(inventory_hostname) }}"
aquifer_internal_address: "{{ aquifer_address }}"
aquifer_process_roles: broker,controller
aquifer_broker_weight: 100
aquifer_kafka_port: 9092
aquifer_internal_port: 9093
aquifer_listeners:
  - protocol: PLAINTEXT
    port: "{{ aquifer_kafka_port }}"
aquifer_keystore: ""
aquifer_certificate_names: "{{ [inventory_hostname, aquifer_address] | unique }}"
aquifer_users: []
aquifer_acls: []
aquifer_other_site: {}
aquifer_ldap: {}
aquifer_audit: {}
aquifer_crl_files: []
aquifer_erase_delay_ms: 0
aquifer_options: {}
aquifer_host_options: {}
aquifer_secret_options: {}
aquifer_files: []
aquifer_package: ""
aquifer_binary: "{{ '/usr/bin/aquifer' if aquifer_package else '' }}"
aquifer_certs_dir: "{{ inventory_dir }}/certs"
aquifer_wal_mount: ""
aquifer_wal_submounts: []
aquifer_firewalld_zone: ""
aquifer_user_id: 0
aquifer_start_limit_seconds: 300
aquifer_gate_limit_seconds: 600
aquifer_clock_warn_seconds: 5
aquifer_skip_checks: []
