---
# Values derived from the inventory. The inventory's node options override the derived ones.
aquifer_config_file: /etc/aquifer/aquifer.properties
aquifer_secrets_file: /etc/aquifer/secrets.env
aquifer_package_format: "{{ 'rpm' if aquifer_package is search('[.]rpm$') else 'deb' }}"
aquifer_firewalld_file: /etc/firewalld/services/aquifer.xml
aquifer_dropin_file: /etc/systemd/system/aquifer.service.d/10-inventory.conf
aquifer_mounts_file: /etc/systemd/system/aquifer-mounts.target
# The paths on the control host.
aquifer_search_path: ["{{ inventory_dir }}", "{{ playbook_dir }}"]
aquifer_paths:
  binary: "{{ aquifer_binary | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  package: "{{ aquifer_package | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  certs: "{{ aquifer_certs_dir | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  keystore: "{{ aquifer_keystore | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  ldap_password: "{{ aquifer_ldap.password_file | default('') | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  ldap_ca: "{{ aquifer_ldap.ca_file | default('') | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  other_ca: "{{ aquifer_other_site.ca_file | default('') | aquifer.bare_metal.site_path(aquifer_search_path) }}"
  crls: "{{ aquifer_crl_files | map('aquifer.bare_metal.site_path', aquifer_search_path) | list }}"
# Equivalent to `systemd-run --wait --pipe`, which fails where SELinux forbids passing the pipes of an SSH session to systemd.
aquifer_systemd_run:
  - sh
  - -c
  - >-
    output=$(mktemp -d /run/aquifer-run.XXXXXX) && touch "$output/1" "$output/2" || exit;
    systemd-run --quiet --wait --collect "--property=StandardOutput=file:$output/1" "--property=StandardError=file:$output/2" "$@";
    status=$?; cat "$output/1"; cat "$output/2" >&2; rm -r "$output"; exit $status
  - sh

aquifer_is_broker: "{{ 'broker' in aquifer_process_roles }}"
aquifer_broker_hosts: "{{ groups['aquifer'] | aquifer.bare_metal.with_role(hostvars, 'broker') }}"
aquifer_controller_hosts: "{{ groups['aquifer'] | aquifer.bare_metal.with_role(hostvars, 'controller') }}"
aquifer_controllers: "{{ aquifer_controller_hosts | aquifer.bare_metal.internal_endpoints(hostvars) | join(',') }}"
aquifer_unreachable_hosts: >-
  {{ groups['aquifer'] | map('extract', hostvars) | selectattr('survey_connection', 'defined')
     | selectattr('survey_connection', 'unreachable') | map(attribute='inventory_hostname') | list }}
# The argument of the module `node`.
aquifer_rollout:
  node_id: "{{ aquifer_node_id }}"
  nodes: "{{ aquifer_node_ids }}"
  brokers: "{{ aquifer_broker_hosts | map('extract', hostvars, 'aquifer_node_id') | list }}"
  skip_checks: "{{ aquifer_skip_checks }}"
  start_seconds: "{{ aquifer_start_limit_seconds }}"
  gate_seconds: "{{ aquifer_gate_limit_seconds }}"

aquifer_link: "{{ {'name': 'main', 'user': 'link', 'protocol': 'SASL_SSL'} | combine(aquifer_other_site) }}"
# The path of the link's files, without their endings.
aquifer_link_path: "{{ aquifer_effective_options['link.config.dir'] | default('/etc/aquifer/links') }}/{{ aquifer_link.name }}"
# survey_link is set by link.yml of the role survey.
aquifer_is_standby: "{{ survey_link.settings.standby | default(false) and not survey_link.failover | default(none) }}"

aquifer_all_listeners: >-
  {{ (aquifer_listeners if aquifer_is_broker else [])
     + [{'name': 'CONTROLLER', 'address': aquifer_internal_address, 'port': aquifer_internal_port}] }}
# For a name that the host itself resolves to a loopback address, the node listens on all interfaces and advertises the name.
aquifer_loopback_names: >-
  {{ install_resolved.results | default([]) | selectattr('stdout', 'search', '(?m)^(127[.]|::1 )') | map(attribute='item') | list }}
aquifer_advertised_options: >-
  {{ {'advertised.listeners': aquifer_all_listeners | aquifer.bare_metal.listener_list(aquifer_address)}
     if aquifer_loopback_names and 'listeners' not in aquifer_options | combine(aquifer_host_options) else {} }}
aquifer_protocols: "{{ aquifer_listeners | map(attribute='protocol') | list }}"
aquifer_derived_options: >-
  {{ aquifer_plain_options | combine(aquifer_advertised_options, aquifer_weight_options, aquifer_tls_options, aquifer_trust_options, aquifer_sasl_options)
     | combine(aquifer_compliance_options | dict2items | selectattr('value') | items2dict) }}
# The default is not written, because releases before 0.3.0 refuse to start with this option.
aquifer_weight_options: "{{ {'broker.weight': aquifer_broker_weight | int} if aquifer_broker_weight | int != 100 else {} }}"
aquifer_plain_options:
  node.id: "{{ aquifer_node_id }}"
  process.roles: "{{ aquifer_process_roles }}"
  listeners: "{{ aquifer_all_listeners | aquifer.bare_metal.listener_list(aquifer_address, aquifer_loopback_names) }}"
  listener.security.protocol.map: >-
    {% for listener in aquifer_listeners -%}
    {{ listener.name | default(listener.protocol) }}:{{ listener.protocol }},{%- endfor %}CONTROLLER:SSL
  listener.name.controller.ssl.keystore.location: /etc/aquifer/keystore.pem
  listener.name.controller.ssl.truststore.location: /etc/aquifer/truststore.pem
  http.listen: 127.0.0.1:9644
  metadata.dir: /var/lib/aquifer/metadata
  wal.dir: /var/lib/aquifer/wal
# A running node reloads listener certificates. The module `node` recognizes this file name and does not restart the node for it.
aquifer_listener_keystore: "/etc/aquifer/listener-keystore{{ (aquifer_keystore | splitext | last) if aquifer_keystore else '.pem' }}"
aquifer_tls_options: >-
  {{ {'ssl.keystore.location': aquifer_listener_keystore, 'ssl.keystore.type': 'PEM' if aquifer_listener_keystore is search('[.]pem$') else 'PKCS12'}
     if aquifer_protocols | select('search', 'SSL') | length > 0 or aquifer_http_scheme == 'https' else {} }}
# The web console verifies the brokers with this CA. It is not set if the inventory has its own keystore or truststore.
aquifer_trust_options: >-
  {{ {'ssl.truststore.location': '/etc/aquifer/truststore.pem', 'ssl.truststore.type': 'PEM'}
     if aquifer_protocols | select('search', 'SSL') | length > 0 and not aquifer_keystore
     and aquifer_options | combine(aquifer_host_options, aquifer_secret_options) | select('search', 'ssl[.]truststore[.]') | length == 0
     else {} }}
aquifer_sasl_options: >-
  {{ {'sasl.enabled.mechanisms': 'SCRAM-SHA-256,SCRAM-SHA-512' ~ (',PLAIN' if aquifer_ldap and 'SASL_PLAINTEXT' not in aquifer_protocols else '')}
     if aquifer_protocols | select('search', 'SASL') | length > 0 else {} }}
# Empty values are not written. The name of the file with revocation lists tells the module `node` that the node reloads it.
aquifer_compliance_options:
  ldap.url: "{{ aquifer_ldap.urls | default([]) }}"
  ldap.schema: "{{ aquifer_ldap.schema | default('') }}"
  ldap.bind.dn: "{{ aquifer_ldap.bind_dn | default('') }}"
  ldap.bind.password.file: "{{ '/etc/aquifer/ldap-password' if 'password_file' in aquifer_ldap else '' }}"
  ldap.user.base.dn: "{{ aquifer_ldap.user_base_dn | default('') }}"
  ldap.group.base.dn: "{{ aquifer_ldap.group_base_dn | default('') }}"
  ldap.ssl.truststore.location: "{{ '/etc/aquifer/ldap-ca.pem' if 'ca_file' in aquifer_ldap else '' }}"
  audit.log: "{{ aquifer_audit.log | default('/var/log/aquifer/audit.log') if aquifer_audit else '' }}"
  audit.logins: "{{ 'true' if aquifer_audit.logins | default(false) | bool else '' }}"
  audit.access.topics: "{{ aquifer_audit.topics | default([]) }}"
  audit.on.failure: "{{ aquifer_audit.on_failure | default('') }}"
  ssl.crl.location: "{{ '/etc/aquifer/listener-crl.pem' if aquifer_crl_files else '' }}"
  log.erase.max.delay.ms: "{{ aquifer_erase_delay_ms | int or '' }}"
aquifer_http_scheme: >-
  {{ 'https' if (aquifer_options | combine(aquifer_host_options))['http.security.protocol'] | default('PLAINTEXT') == 'SSL' else 'http' }}
# Ansible evaluates a variable at each use, so only the template adds the controllers, which depend on all hosts.
aquifer_effective_options: "{{ aquifer_derived_options | combine(aquifer_options, aquifer_host_options) }}"
aquifer_public_ports: >-
  {{ (aquifer_effective_options['listeners'].split(',') + [aquifer_effective_options['http.listen']])
     | map('trim') | reject('search', '(^|//)(127[.]|localhost:|.::1.:)') | map('regex_search', '[0-9]+$') | unique | list }}
aquifer_local_stores: >-
  {{ ['store.url', 'store.secondary.url', 'table.store.url'] | select('in', aquifer_effective_options)
     | map('extract', aquifer_effective_options) | map('default', '', true)
     | select('match', 'file://.') | map('regex_replace', '^file://', '') | list }}
aquifer_directories: "{{ [aquifer_effective_options['metadata.dir']] + ([aquifer_effective_options['wal.dir']] if aquifer_is_broker else []) }}"
aquifer_submount_points: >-
  {{ aquifer_wal_submounts | map('regex_replace', '^', aquifer_effective_options['wal.dir'].rstrip('/') ~ '/') | list
     if aquifer_is_broker else [] }}

aquifer_node_ids: "{{ groups['aquifer'] | map('extract', hostvars, 'aquifer_node_id') | map('default', 'none') }}"
aquifer_open_secrets: >-
  {{ aquifer_effective_options.keys() | select('search', 'secret|password(?![.]file$)|jaas|cluster.first.users|ssl.keystore.key') }}
# The systemd unit hides these directories from the node.
aquifer_hidden: '/(home|root|tmp|var/tmp|run/user|dev|proc|sys)(/|$)'
aquifer_inventory_faults:
  - when: "{{ aquifer_node_ids | unique | length != aquifer_node_ids | length }}"
    say: "aquifer_node_id must be unique for each host; the ids are {{ aquifer_node_ids | join(', ') }}"
  - when: "{{ not aquifer_controllers or aquifer_controllers.split(',') | length > 5 }}"
    say: "1, 3 or 5 hosts must be controllers (aquifer_process_roles); the controllers are {{ aquifer_controllers or 'none' }}"
  - when: "{{ aquifer_broker_weight | int < 1 or aquifer_broker_weight | int > 10000 }}"
    say: "aquifer_broker_weight must be a whole number from 1 to 10000; it is '{{ aquifer_broker_weight }}'"
  - when: "{{ aquifer_is_broker and aquifer_listeners | length == 0 }}"
    say: "aquifer_listeners must name at least one listener for clients"
  - when: "{{ aquifer_keystore | length > 0 and aquifer_paths.keystore is not ansible.builtin.file }}"
    say: "aquifer_keystore must be the path of a keystore on the control host; it is '{{ aquifer_keystore }}'"
  - when: "{{ aquifer_paths.crls | reject('ansible.builtin.file') | length > 0 }}"
    say: "aquifer_crl_files must be paths on the control host; not found: {{ aquifer_paths.crls | reject('ansible.builtin.file') | join(', ') }}"
  - when: "{{ 'password_file' in aquifer_ldap and aquifer_paths.ldap_password is not ansible.builtin.file }}"
    say: "password_file in aquifer_ldap must be the path of a file on the control host"
  - when: "{{ 'ca_file' in aquifer_ldap and aquifer_paths.ldap_ca is not ansible.builtin.file }}"
    say: "ca_file in aquifer_ldap must be the path of a file on the control host; it is '{{ aquifer_paths.ldap_ca }}'"
  - when: "{{ aquifer_other_site | length > 0 and not (aquifer_link.bootstrap_servers | default('') and aquifer_link.password | default('')) }}"
    say: "aquifer_other_site needs bootstrap_servers and password"
  - when: "{{ 'ca_file' in aquifer_other_site and aquifer_paths.other_ca is not ansible.builtin.file }}"
    say: "ca_file in aquifer_other_site must be the path of a file on the control host; deploy the other site first if its CA does not exist yet"
  - when: >-
      {{ aquifer_other_site | length > 0 and aquifer_is_broker
         and not (aquifer_sasl_options and aquifer_effective_options['authorizer.class.name'] | default('')) }}
    say: "aquifer_other_site needs a SASL listener in aquifer_listeners, and authorizer.class.name in aquifer_options"
  - when: "{{ aquifer_other_site | length > 0 and aquifer_link.user in aquifer_users | map(attribute='name', default='') }}"
    say: "the user {{ aquifer_link.user }} belongs to aquifer_other_site: remove it from aquifer_users"
  - when: "{{ aquifer_paths.binary is not ansible.builtin.file }}"
    say: >-
      aquifer_binary must be the path of the binary on the control host; it is '{{ aquifer_binary }}'{{ '. With aquifer_package, install the package
      on the control host too, because the certificates are created there' if aquifer_package else '' }}
  - when: "{{ aquifer_package | length > 0 and (aquifer_paths.package is not ansible.builtin.file or aquifer_package is not search('[.](deb|rpm)$')) }}"
    say: "aquifer_package must be the path of a .deb or an .rpm on the control host; it is '{{ aquifer_package }}'"
  - when: "{{ aquifer_is_broker and not aquifer_effective_options['store.url'] | default('') }}"
    say: "set store.url in aquifer_options: s3://bucket/prefix, hdfs://nameservice/path or file:///path"
  - when: "{{ not aquifer_effective_options['http.listen'] }}"
    say: "http.listen must not be empty, because the playbooks check /readyz on that port"
  - when: "{{ aquifer_open_secrets | length > 0 }}"
    say: "move {{ aquifer_open_secrets | join(', ') }} to aquifer_secret_options, and encrypt the value with ansible-vault"
  - when: "{{ aquifer_directories | select('match', aquifer_hidden) | length > 0 }}"
    say: >-
      wal.dir and metadata.dir must not be below /home, /root, /tmp, /var/tmp, /run/user or /dev, which the unit hides from
      the node: {{ aquifer_directories | join(', ') }}
