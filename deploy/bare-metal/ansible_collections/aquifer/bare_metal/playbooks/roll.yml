---
# Imported by other playbooks, which set the variables of the role install. All hosts try their new files first. Stopped nodes
# then start together, and running nodes reload their files or restart one at a time. The first failure ends the run.
- name: Try the new settings, and start the stopped nodes
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Plan the update
      ansible.builtin.import_role:
        name: aquifer.bare_metal.install
        tasks_from: plan.yml

    - name: Update the hosts whose node does not serve
      ansible.builtin.include_role:
        name: aquifer.bare_metal.install
        tasks_from: apply.yml
      when: not install_plan.in_turn

    # Before new listeners open and ACLs are enforced, so that no authorized client is rejected in between.
    - name: Apply users and ACLs
      ansible.builtin.include_role:
        name: aquifer.bare_metal.access
      when:
        - install_everything
        - aquifer_users | length + aquifer_acls | length + aquifer_other_site | length > 0

    - name: Order the updates
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: aquifer_ordered
      loop: "{{ ansible_play_hosts | map('extract', hostvars) | sort(attribute='install_plan.order') | map(attribute='inventory_hostname') | list }}"
      changed_when: false

- name: Update one running node at a time
  hosts: "{{ 'aquifer_ordered' if 'aquifer_ordered' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Update the host
      ansible.builtin.include_role:
        name: aquifer.bare_metal.install
        tasks_from: apply.yml
      when: install_plan.in_turn

- name: Report the result
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Report the result
      ansible.builtin.import_role:
        name: aquifer.bare_metal.survey
        tasks_from: report.yml
