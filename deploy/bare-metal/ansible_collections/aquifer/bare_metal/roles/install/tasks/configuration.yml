---
- name: Install the key and certificate of the internal port
  ansible.builtin.copy:
    src: "{{ aquifer_certs_dir }}/node-{{ aquifer_node_id }}/keystore.pem"
    dest: /etc/aquifer/keystore.pem
    owner: root
    group: aquifer
    mode: "0640"
  diff: false
  no_log: true

- name: Install the cluster's CA certificate
  ansible.builtin.copy:
    src: "{{ aquifer_certs_dir }}/node-{{ aquifer_node_id }}/truststore.pem"
    dest: /etc/aquifer/truststore.pem
    owner: root
    group: aquifer
    mode: "0640"

- name: Install the keystore of the TLS listeners
  ansible.builtin.copy:
    src: "{{ aquifer_keystore or (aquifer_certs_dir ~ '/host-' ~ aquifer_certificate_names[0] ~ '/keystore.pem') }}"
    dest: "{{ aquifer_listener_keystore }}"
    owner: root
    group: aquifer
    mode: "0640"
  diff: false
  no_log: true
  when: aquifer_effective_options['ssl.keystore.location'] | default('') == aquifer_listener_keystore

- name: Install the directory's CA certificate
  ansible.builtin.copy:
    src: "{{ aquifer_ldap.ca_file }}"
    dest: /etc/aquifer/ldap-ca.pem
    owner: root
    group: aquifer
    mode: "0640"
  when: "'ca_file' in aquifer_ldap"

- name: Install the revocation lists
  ansible.builtin.copy:
    content: "{{ query('ansible.builtin.file', *aquifer_crl_files) | join('\n') }}\n"
    dest: /etc/aquifer/listener-crl.pem
    owner: root
    group: aquifer
    mode: "0640"
  when: aquifer_crl_files | length > 0

- name: Write the secrets file
  ansible.builtin.template:
    src: secrets.env.j2
    dest: "{{ aquifer_secrets_file }}"
    owner: root
    group: root
    mode: "0600"
  diff: false
  no_log: true

- name: Validate and write the configuration
  ansible.builtin.template:
    src: aquifer.properties.j2
    dest: "{{ aquifer_config_file }}"
    owner: root
    group: aquifer
    mode: "0640"
    # Finds a wrong option, key or password before any node is restarted. systemd passes the secrets as it does for the
    # node.
    validate: >-
      {{ aquifer_systemd_run | map('quote') | join(' ') }} --property=EnvironmentFile={{ aquifer_secrets_file }}
      /usr/bin/aquifer check --config %s
