---
# Sets up a host with empty disks under its previous node id. A controller joins as a new voter, which replaces its previous
# one. aquifer_host names the host.
- name: Check the arguments
  ansible.builtin.import_playbook: target.yml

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

    - name: Check that the host has a cluster to join
      ansible.builtin.include_role:
        name: aquifer.bare_metal.survey
        tasks_from: joinable.yml
      when: groups['aquifer'] | length > 1

    - name: Create certificates
      ansible.builtin.import_role:
        name: aquifer.bare_metal.certificates

    - name: Try the settings
      ansible.builtin.import_role:
        name: aquifer.bare_metal.install
        tasks_from: plan.yml

    - name: Install and start the node
      ansible.builtin.import_role:
        name: aquifer.bare_metal.install
        tasks_from: apply.yml

    - name: Check the health of the cluster
      ansible.builtin.include_role:
        name: aquifer.bare_metal.gate
      vars:
        gate_hosts: ["{{ inventory_hostname }}"]
        # While another host is dead, the remaining nodes may never be safe to stop.
        gate_nodes: >-
          {{ [] if install_result.health.conditions | default([]) | selectattr('condition', 'in', ['node-down', 'node-unreachable']) | list
             else aquifer_node_ids }}
      when: not ansible_check_mode
