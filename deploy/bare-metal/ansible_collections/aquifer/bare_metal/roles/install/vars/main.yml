---
install_everything: "{{ install_scope == 'everything' }}"
install_directories: "{{ (['/var/lib/aquifer'] + aquifer_directories + aquifer_submount_points + aquifer_local_stores) | unique | list }}"
install_program: "{{ '' if install_scope == 'nothing' else aquifer_paths.package or aquifer_paths.binary }}"
# Without the lookups, Ansible would evaluate the secrets even for a playbook that installs none.
install_files: "{{ lookup('ansible.builtin.vars', 'install_own_files') if install_everything else [] }}"
install_site_files: "{{ lookup('ansible.builtin.vars', 'aquifer_files') + lookup('ansible.builtin.vars', 'install_link_files') if install_everything else [] }}"
# Like the files of aquifer_files, they are removed when they leave the inventory.
install_link_files: >-
  {{ [{'dest': aquifer_link_path ~ '.properties', 'content': lookup('ansible.builtin.template', 'link.properties.j2')}]
     + ([{'dest': aquifer_link_path ~ '-ca.pem', 'src': aquifer_paths.other_ca}] if aquifer_paths.other_ca else [])
     if aquifer_other_site and aquifer_is_broker else [] }}
install_own_files:
  - dest: "{{ aquifer_config_file }}"
    content: "{{ lookup('ansible.builtin.template', 'aquifer.properties.j2') }}"
  - dest: "{{ aquifer_secrets_file }}"
    content: "{{ lookup('ansible.builtin.template', 'secrets.env.j2') }}"
  - dest: /etc/aquifer/keystore.pem
    src: "{{ aquifer_paths.certs }}/node-{{ aquifer_node_id }}/keystore.pem"
  - dest: /etc/aquifer/truststore.pem
    src: "{{ aquifer_paths.certs }}/node-{{ aquifer_node_id }}/truststore.pem"
  - dest: "{{ aquifer_listener_keystore }}"
    src: "{{ aquifer_paths.keystore or (aquifer_paths.certs ~ '/host-' ~ aquifer_certificate_names[0] ~ '/keystore.pem') }}"
    unless: "{{ aquifer_effective_options['ssl.keystore.location'] | default('') != aquifer_listener_keystore }}"
  - dest: /etc/aquifer/ldap-ca.pem
    src: "{{ aquifer_paths.ldap_ca }}"
    unless: "{{ not aquifer_paths.ldap_ca }}"
  - dest: /etc/aquifer/ldap-password
    src: "{{ aquifer_paths.ldap_password }}"
    unless: "{{ not aquifer_paths.ldap_password }}"
  - dest: /etc/aquifer/listener-crl.pem
    content: "{{ query('ansible.builtin.file', *aquifer_paths.crls) | join('\n') }}\n"
    unless: "{{ not aquifer_crl_files }}"
  - dest: /etc/systemd/system/aquifer.service
    src: "{{ role_path }}/files/aquifer.service"
    unless: "{{ aquifer_package | length > 0 }}"
  - dest: "{{ aquifer_dropin_file }}"
    content: "{{ lookup('ansible.builtin.template', 'inventory.conf.j2') }}"
  - dest: "{{ aquifer_mounts_file }}"
    content: "{{ lookup('ansible.builtin.template', 'mounts.target.j2') }}"

install_open_ports: "{{ install_firewall.results[0].stdout | regex_findall('([0-9]+)/tcp') }}"
install_ports: "{{ (aquifer_public_ports + (install_open_ports if install_keeps_ports | default(false) else [])) | unique | list }}"
