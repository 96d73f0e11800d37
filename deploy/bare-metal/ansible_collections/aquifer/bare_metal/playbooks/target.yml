---
# Imported by the playbooks that act on aquifer_host. Ansible would report success for a play without hosts.
- name: Check the arguments
  hosts: all
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check the names of the variables
      ansible.builtin.import_role:
        name: aquifer.bare_metal.aquifer
        tasks_from: names.yml
      run_once: true # noqa: run-once[task]

    - name: Require a host
      ansible.builtin.assert:
        that: aquifer_host is defined and query('ansible.builtin.inventory_hostnames', aquifer_host) | intersect(ansible_play_hosts) | length > 0
        fail_msg: Add -e aquifer_host=NAME with a host of the inventory that --limit does not exclude
        quiet: true
      run_once: true # noqa: run-once[task]
