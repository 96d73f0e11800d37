---
# Users and ACLs are cluster-wide, so one broker receives them and applies the differences.
- name: Apply users and ACLs
  ansible.builtin.command:
    argv: >-
      {{ ['/usr/bin/aquifer', 'access', 'apply', '-', '--format', 'json', '--config', aquifer_config_file]
         + (['--dry-run'] if ansible_check_mode else []) }}
    stdin: "{{ {'users': aquifer_users, 'acls': aquifer_acls} | to_json }}"
  register: access_applied
  # The input contains passwords. The output does not, and the next task shows it.
  no_log: true
  check_mode: false
  changed_when: access_applied.rc == 0 and (access_applied.stdout | from_json).changes | length > 0
  failed_when: false
  run_once: true
  delegate_to: "{{ access_broker }}"
  vars:
    access_broker: >-
      {%- for host in groups['aquifer'] if 'broker' in hostvars[host].aquifer_process_roles | default('broker,controller') -%}
      {{- host if loop.first -}}
      {%- endfor -%}

- name: Report the changes to users and ACLs
  ansible.builtin.assert:
    that: access_applied.rc == 0
    fail_msg: >-
      {{ 'the nodes run a release without `aquifer access`: run the playbook upgrade first'
         if 'unrecognized subcommand' in access_applied.stderr else access_applied.stderr }}
    success_msg: "{{ (access_applied.stdout | default('{}', true) | from_json).changes | default([]) }}"
  run_once: true
