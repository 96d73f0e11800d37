---
# Makes a surviving controller the only voter after the loss of a majority, and lets the other hosts join it. Without
# aquifer_confirm_force=true, it only shows the dry run. aquifer_host names the survivor; the default is the one with the
# newest metadata.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Force a new quorum
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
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
