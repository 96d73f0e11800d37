---
# Removes a node permanently: moves its partitions, removes it from the quorum and unregisters it. aquifer_host names its
# host, which may already be down.
- name: Remove the node from the cluster
  hosts: "{{ aquifer_host }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.aquifer
  tasks:
    - name: Decommission the node
      ansible.builtin.command:
        argv:
          - /usr/bin/aquifer
          - node
          - decommission
          - "{{ aquifer_node_id }}"
          - --config
          - "{{ aquifer_config_file }}"
      # Any other node can handle the request.
      delegate_to: "{{ groups['aquifer'] | difference([inventory_hostname]) | first }}"
      changed_when: true

    - name: Stop and disable the node
      ansible.builtin.systemd_service:
        name: aquifer.service
        state: stopped
        enabled: false
      ignore_unreachable: true

    - name: Show the remaining steps
      ansible.builtin.debug:
        msg: >-
          node {{ aquifer_node_id }} is decommissioned. Run the playbook uninstall to remove Aquifer from the host. Then remove
          {{ inventory_hostname }} from the inventory and run site, so that the other nodes no longer try to connect to it
