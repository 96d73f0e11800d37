---
# Makes a surviving controller the only voter after the loss of a majority, and lets the other hosts join it. Without
# aquifer_confirm_force=true, it only shows the dry run. aquifer_host names the survivor; the default is the one with the
# newest metadata.
- name: Find the hosts that are reachable
  hosts: aquifer
  become: true
  gather_facts: false
  tasks:
    - name: Connect to the host
      ansible.builtin.ping:
      register: force_ping
      ignore_unreachable: true

    - name: Select the reachable hosts
      ansible.builtin.group_by:
        key: aquifer_reachable
      changed_when: false
      when: force_ping is reachable

    - name: Require a reachable host
      ansible.builtin.assert:
        that: groups['aquifer_reachable'] | default([]) | length > 0
        fail_msg: no host is reachable. If all hosts are lost, put new hosts into the inventory and run the playbook restore
        quiet: true

- name: Force a new quorum
  hosts: aquifer_reachable
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.preflight
  post_tasks:
    - name: Force a new quorum
      ansible.builtin.include_role:
        name: aquifer.bare_metal.recovery
        tasks_from: force_quorum.yml
