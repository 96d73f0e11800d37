---
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Restart all nodes, one at a time
  ansible.builtin.import_playbook: roll.yml
  vars:
    install_scope: nothing
    install_restart: true
