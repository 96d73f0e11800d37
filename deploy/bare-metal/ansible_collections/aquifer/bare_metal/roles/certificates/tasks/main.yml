---
# Runs on the control host. The CA's key never leaves it, and each host receives only its own key.
- name: Create a private directory for the certificates
  ansible.builtin.file:
    path: "{{ aquifer_paths.certs }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  become: false
  run_once: true

- name: Check for the CA on the control host
  ansible.builtin.stat:
    path: "{{ aquifer_paths.certs }}/ca.pem"
  delegate_to: localhost
  become: false
  run_once: true
  register: certificates_ca

- name: Check for a truststore on the host
  ansible.builtin.stat:
    path: /etc/aquifer/truststore.pem
  register: certificates_trusted

- name: Refuse to create a second CA for an existing cluster
  ansible.builtin.assert:
    that: certificates_ca.stat.exists or not (certificates_trusted.stat.exists or survey_live_host | default(''))
    fail_msg: >-
      the cluster trusts a CA that is not in {{ aquifer_paths.certs }}, and a new CA would lock this node out of it. Copy
      the directory from the machine that deployed the cluster, or set aquifer_certs_dir to its location.
    quiet: true

- name: Create missing certificates for the internal port
  ansible.builtin.command:
    argv:
      - "{{ aquifer_paths.binary }}"
      - certs
      - --dir
      - "{{ aquifer_paths.certs }}"
      - --nodes
      - "{{ aquifer_node_id }}"
    creates: "{{ aquifer_paths.certs }}/node-{{ aquifer_node_id }}/keystore.pem"
  delegate_to: localhost
  become: false
  # One host at a time, because the first one creates the CA.
  throttle: 1

- name: Create or update the certificates of TLS listeners
  ansible.builtin.command:
    argv:
      - "{{ aquifer_paths.binary }}"
      - certs
      - --dir
      - "{{ aquifer_paths.certs }}"
      - --host
      - "{{ aquifer_certificate_names | join(',') }}"
      - --if-needed
  register: certificates_made
  changed_when: "'has these names already' not in certificates_made.stdout"
  delegate_to: localhost
  become: false
  throttle: 1
  when:
    - not aquifer_keystore
    - aquifer_effective_options['ssl.keystore.location'] | default('') == aquifer_listener_keystore
