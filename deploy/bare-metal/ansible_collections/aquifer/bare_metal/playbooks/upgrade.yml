---
# Installs aquifer_binary or aquifer_package. Nodes that already run it are skipped, so an interrupted run can be repeated.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Check the inventory
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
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
    install_scope: binary
