---
# Applies the inventory to all hosts. Hosts whose node is not running are set up concurrently. The others are updated one at
# a time, and their node is restarted only if its binary, configuration or unit has changed.
- name: Check the inventory and the hosts
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.preflight
  post_tasks:
    - name: Select the hosts whose node is not running
      ansible.builtin.set_fact:
        roll_done: "{{ preflight_seen.state != 'active' }}"

- name: Create certificates
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.certificates

- name: Set up the hosts whose node is not running
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Install Aquifer
      ansible.builtin.include_role:
        name: aquifer.bare_metal.install
      when: roll_done

    - name: Start the node
      ansible.builtin.include_role:
        name: aquifer.bare_metal.start
      when: roll_done

# Before new listeners open and ACLs are enforced, so that no authorized client is rejected in between.
- name: Apply users and ACLs
  hosts: aquifer
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Apply users and ACLs
      ansible.builtin.include_role:
        name: aquifer.bare_metal.access
      when: aquifer_users | default([]) | length + aquifer_acls | default([]) | length > 0

- name: Update the hosts whose node is running
  ansible.builtin.import_playbook: roll.yml
  vars:
    roll_install: everything
    roll_restart: due
