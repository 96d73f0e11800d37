---
# Applies only the inventory's users and ACLs. No node is restarted.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Apply users and ACLs
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  pre_tasks:
    - name: Check the values
      ansible.builtin.import_role:
        name: aquifer.bare_metal.aquifer
        tasks_from: values.yml
      vars:
        aquifer_checked_names: [aquifer_users, aquifer_acls, aquifer_other_site]
  roles:
    - aquifer.bare_metal.access
