---
# Puts the hosts that respond into the group aquifer_reachable, on which the later plays run.
- name: Check the names of the variables
  ansible.builtin.import_role:
    name: aquifer.bare_metal.aquifer
    tasks_from: names.yml

- name: Connect to the host
  ansible.builtin.raw: "true"
  register: survey_connection
  ignore_unreachable: true
  # Older versions of Ansible would otherwise end the run, although the error is ignored.
  any_errors_fatal: false
  changed_when: false
  check_mode: false

- name: Select the reachable hosts
  ansible.builtin.group_by:
    key: aquifer_reachable
  changed_when: false
  when: survey_connection is reachable

- name: Require a reachable host
  ansible.builtin.assert:
    that: groups['aquifer_reachable'] | default([]) | length > 0
    fail_msg: >-
      No host is reachable; see the errors above. If all hosts are lost, put new hosts into the inventory and run the playbook restore
    quiet: true
  run_once: true
