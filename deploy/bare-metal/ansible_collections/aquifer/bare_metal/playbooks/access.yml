---
# Applies only the inventory's users and ACLs. No node is restarted.
- name: Apply users and ACLs
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.access
