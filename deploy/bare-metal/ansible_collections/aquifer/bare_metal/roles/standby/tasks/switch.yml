---
- name: Query the cluster
  ansible.builtin.import_tasks: prepare.yml

- name: Make this cluster the primary
  delegate_to: "{{ survey_live_host }}"
  run_once: true
  block:
    # The command makes all checks, and completes a switch that was interrupted.
    - name: Switch, or show the dry run
      ansible.builtin.command:
        argv: [/usr/bin/aquifer, link, switch, "{{ aquifer_link.name }}", "{{ '--yes' if standby_is_confirmed else '--dry-run' }}", "{{ standby_config }}"]
      register: standby_switched
      changed_when: standby_is_confirmed | bool and standby_switched.rc == 0
      failed_when: false
      check_mode: false

    - name: Show the result
      ansible.builtin.assert:
        that: standby_switched.rc == 0
        success_msg: "{{ standby_lines }}"
        fail_msg: >-
          {{ ['The nodes run a release without `aquifer link switch`: run the playbook upgrade at both sites first']
             if 'unrecognized subcommand' in standby_switched.stderr else standby_lines }}
      vars:
        standby_lines: "{{ standby_switched.stderr_lines + standby_switched.stdout_lines }}"

    - name: Show how to confirm
      ansible.builtin.debug:
        msg: Nothing was changed. To make this cluster the primary, run this playbook again with -e aquifer_confirm_switch=true
      when: not standby_is_confirmed

- name: Show the address of the new primary
  ansible.builtin.include_role:
    name: aquifer.bare_metal.survey
    tasks_from: "{{ standby_tasks }}"
  loop: [live_node.yml, summary.yml]
  loop_control:
    loop_var: standby_tasks
  when: standby_is_confirmed | bool
