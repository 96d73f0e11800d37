---
# Applies the inventory to all hosts. A running node is restarted only if a setting that it reads at its start has changed.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Check the inventory and the hosts, and create certificates
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.preflight
  post_tasks:
    - name: Check that empty hosts have a cluster to join
      ansible.builtin.include_role:
        name: aquifer.bare_metal.survey
        tasks_from: joinable.yml
      when:
        - aquifer_controller_hosts | difference(ansible_play_hosts) | length > 0
        - ansible_play_hosts | map('extract', hostvars, ['preflight_look', 'stdout']) | select('search', '_exists yes') | list | length == 0

    - name: Create certificates
      ansible.builtin.import_role:
        name: aquifer.bare_metal.certificates

- name: Update the hosts
  ansible.builtin.import_playbook: roll.yml
