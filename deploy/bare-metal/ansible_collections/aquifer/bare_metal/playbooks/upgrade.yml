---
# Installs aquifer_binary or aquifer_package. Nodes that already run it are skipped, so an interrupted run can be repeated.
- name: Check the inventory
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Validate the inventory
      ansible.builtin.include_role:
        name: aquifer.bare_metal.aquifer
        tasks_from: inventory

- name: Replace the binary and restart, one node at a time
  ansible.builtin.import_playbook: roll.yml
  vars:
    roll_install: binary
    roll_restart: due
