---
# Ends a run. A host that was left out is an error, unless the cluster confirms that its node is down.
- name: Query the cluster
  ansible.builtin.import_tasks: live_node.yml

- name: Query the nodes of the unreachable hosts
  ansible.builtin.command:
    argv: [/usr/bin/aquifer, node, status, "{{ hostvars[item].aquifer_node_id }}", --format, json, --config, "{{ aquifer_config_file }}"]
  delegate_to: "{{ survey_live_host or inventory_hostname }}"
  loop: "{{ aquifer_unreachable_hosts }}"
  register: survey_nodes
  changed_when: false
  failed_when: false
  check_mode: false
  run_once: true

- name: Report the hosts that were left out
  ansible.builtin.assert:
    that: not survey_node.live and survey_node.state != 'absent'
    success_msg: "{{ item }} was left out, because it is down. If it returns, run this playbook again"
    fail_msg: >-
      {{ item }} is unreachable and was left out, but the cluster does not report its node as down. Repair the connection and run this
      playbook again, or exclude the host with --limit '!{{ item }}'
  loop: "{{ aquifer_unreachable_hosts }}"
  vars:
    survey_reply: "{{ survey_nodes.results | selectattr('item', 'eq', item) | first }}"
    survey_node: "{{ survey_reply.stdout | from_json if survey_reply.rc == 0 else {'live': true} }}"
  run_once: true

- name: Describe the cluster
  ansible.builtin.import_tasks: summary.yml
