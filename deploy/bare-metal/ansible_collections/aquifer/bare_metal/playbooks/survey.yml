---
# Imported by other playbooks.
- name: Find the reachable hosts
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.survey
