---
# Imported by other playbooks. Updates one host at a time, the quorum leader last, and stops at the first failure.
- name: Update the nodes that do not lead the quorum
  hosts: aquifer
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Update the host
      ansible.builtin.include_role:
        name: aquifer.bare_metal.roll
      vars:
        roll_pass: followers

- name: Update the quorum leader
  hosts: aquifer
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Update the host
      ansible.builtin.include_role:
        name: aquifer.bare_metal.roll
      vars:
        roll_pass: rest
