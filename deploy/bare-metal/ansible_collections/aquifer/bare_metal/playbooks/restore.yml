---
# Restores the cluster from its object store, after the loss of all controllers. Without aquifer_confirm_restore=true, it only
# shows the dry run. aquifer_host names the controller that runs the restore; the default is the first one.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Restore the cluster from its object store
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.preflight
  post_tasks:
    - name: Restore the cluster
      ansible.builtin.include_role:
        name: aquifer.bare_metal.recovery
        tasks_from: restore.yml
