---
# Imported by other playbooks. With --syntax-check and --list-hosts no task creates a group, so their plays use all hosts.
- name: Find the reachable hosts
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.survey
