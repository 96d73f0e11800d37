---
- name: Check whether the node is running
  ansible.builtin.systemd_service:
    name: aquifer.service
  register: restart_unit

- name: Check the health of the cluster before the restart
  ansible.builtin.include_role:
    name: aquifer.bare_metal.gate
  vars:
    # The node itself need not be ready, because the restart may be the fix. A starting node cannot be queried.
    gate_nodes: "{{ [aquifer_node_id] if restart_unit.status.ActiveState == 'active' else [] }}"
    gate_hosts: "{{ groups['aquifer'] | difference([inventory_hostname]) }}"
  # Restarting a node that is already down cannot harm the cluster.
  when: restart_unit.status.ActiveState not in ['inactive', 'failed']

# The node hands over its partitions, uploads its WAL, and transfers the quorum leadership.
- name: Stop the node
  ansible.builtin.systemd_service:
    name: aquifer.service
    state: stopped

- name: Start the node
  ansible.builtin.include_role:
    name: aquifer.bare_metal.start

- name: Check the health of the cluster after the restart
  ansible.builtin.include_role:
    name: aquifer.bare_metal.gate
