---
# Sets up a host with empty disks under its previous node id. A controller joins as a new voter, which replaces its previous
# one. aquifer_host names the host.
- name: Check the other nodes
  hosts: "aquifer:!{{ aquifer_host }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.aquifer
  post_tasks:
    - name: Check that the node is ready
      ansible.builtin.uri:
        url: "{{ aquifer_http_scheme }}://{{ aquifer_effective_options['http.listen'] }}/readyz"
        # The request is local, and the certificate need not name the local address.
        validate_certs: false

- name: Set up the empty host
  hosts: "{{ aquifer_host }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.preflight
  post_tasks:
    - name: Check that the host has no WAL and no metadata
      ansible.builtin.assert:
        that: preflight_seen.wal_exists == 'no' and preflight_seen.metadata_exists == 'no'
        fail_msg: >-
          {{ aquifer_host }} still has a WAL or metadata: run the playbook site to start it with that data. To discard the data,
          remove {{ aquifer_directories | join(' and ') }} first
        quiet: true

    - name: Create certificates
      ansible.builtin.include_role:
        name: aquifer.bare_metal.certificates

    - name: Install Aquifer
      ansible.builtin.include_role:
        name: aquifer.bare_metal.install

    - name: Start the node
      ansible.builtin.include_role:
        name: aquifer.bare_metal.start

    - name: Check the health of the cluster
      ansible.builtin.include_role:
        name: aquifer.bare_metal.gate
