---
- name: Restart all nodes, one at a time
  ansible.builtin.import_playbook: roll.yml
  vars:
    roll_install: nothing
    roll_restart: always
