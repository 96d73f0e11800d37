---
# Makes this standby the primary, and the other site its standby. Without aquifer_confirm_switch=true, it only shows the dry run.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Exchange the roles of the two sites
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Switch to this site
      ansible.builtin.import_role:
        name: aquifer.bare_metal.standby
        tasks_from: switch.yml
