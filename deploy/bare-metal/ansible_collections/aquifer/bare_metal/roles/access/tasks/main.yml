---
# Users and ACLs are cluster-wide, so one broker receives them and applies the differences.
- name: Find a live broker
  ansible.builtin.import_role:
    name: aquifer.bare_metal.survey
    tasks_from: live_node.yml
  vars:
    survey_candidates: "{{ aquifer_broker_hosts }}"

- name: Require a live broker
  ansible.builtin.assert:
    that: survey_live_host | length > 0 or ansible_check_mode
    fail_msg: Users and ACLs were not applied, because no reachable broker has contact with the metadata quorum. Start more nodes
    success_msg: Users and ACLs cannot be compared, because no broker is running yet
  when: not survey_live_host
  run_once: true

- name: Query whether this cluster is a standby
  ansible.builtin.include_role:
    name: aquifer.bare_metal.survey
    tasks_from: link.yml
  when: aquifer_other_site | length > 0 and survey_live_host | length > 0

# An outdated inventory would bring back a password or a permission that the primary has revoked.
- name: Leave users and ACLs to the primary
  ansible.builtin.debug:
    msg: This cluster is a standby, so its users and ACLs follow the primary. Change them with the inventory of the primary
  run_once: true
  when: access_follows_primary | bool

- name: Apply users and ACLs
  ansible.builtin.command:
    argv: >-
      {{ ['/usr/bin/aquifer', 'access', 'apply', '-', '--format', 'json', '--config', aquifer_config_file]
         + (['--dry-run'] if ansible_check_mode else []) }}
    stdin: "{{ access_wanted | to_json(vault_to_text=true) }}"
  register: access_applied
  # The input contains passwords. The output does not, and the next task shows it.
  no_log: true
  check_mode: false
  changed_when: access_applied.rc == 0 and (access_applied.stdout | from_json).changes | length > 0
  failed_when: false
  run_once: true
  delegate_to: "{{ survey_live_host or inventory_hostname }}"
  when: survey_live_host | length > 0 and not access_follows_primary

- name: Report the changes to users and ACLs
  ansible.builtin.assert:
    that: access_applied.rc == 0
    fail_msg: >-
      {{ 'the nodes run a release without `aquifer access`: run the playbook upgrade first'
         if 'unrecognized subcommand' in access_applied.stderr else access_applied.stderr }}
    success_msg: >-
      {{ access_report.changes | default([]) | map('regex_replace', '^', 'without --check: ' if ansible_check_mode else '') | list
         + access_report.warnings | default([]) | map('regex_replace', '^', 'warning: ') | list or 'no changes' }}
  vars:
    access_report: "{{ access_applied.stdout | default('{}', true) | from_json }}"
  run_once: true
  when: survey_live_host | length > 0 and not access_follows_primary

# `ansible-vault encrypt_string` keeps the line break that ends its input.
- name: Warn of passwords that end with a line break
  ansible.builtin.debug:
    msg: "warning: the password of {{ access_names | join(', ') }} ends with a line break, which clients would have to send too"
  vars:
    access_names: "{{ aquifer_users | selectattr('password', 'defined') | selectattr('password', 'search', '\\n$') | map(attribute='name') | list }}"
  run_once: true
  when: access_names | length > 0
