---
- name: Query the cluster
  ansible.builtin.import_tasks: prepare.yml

- name: Make this cluster the standby
  delegate_to: "{{ survey_live_host }}"
  run_once: true
  block:
    - name: Require that the link is a standby link
      ansible.builtin.assert:
        that: not survey_link or (aquifer_is_standby and not survey_link.switch | default(none))
        fail_msg: >-
          {{ 'This cluster is the primary since a failover. To make the other site its standby, follow docs/operate/standby.md#returning-after-a-failover'
             if survey_link.failover | default(none)
             else 'The link ' ~ aquifer_link.name ~ ' is not a standby link, or a switch is unfinished. To complete a switch, run the
             playbook switch with the inventory of the new primary' }}
        quiet: true

    - name: Check that this cluster is not the primary
      ansible.builtin.import_tasks: require_standby.yml
      when: not survey_link

    - name: Check the permissions of the link
      ansible.builtin.command:
        argv: "{{ ['/usr/bin/aquifer', 'link', 'check', '--source-config=' ~ aquifer_link_path ~ '.properties'] + standby_settings }}"
      changed_when: false
      check_mode: false
      when: not survey_link

    - name: Create the link, or apply its settings
      ansible.builtin.command:
        argv: >-
          {{ ['/usr/bin/aquifer', 'link', 'alter' if survey_link else 'create', aquifer_link.name, '--format=json', standby_config]
             + standby_settings }}
      register: standby_applied
      changed_when: standby_applied.rc in [0, 3] and standby_applied.stdout | from_json != survey_link.settings | default(none)
      # The exit code 3 reports a problem of the new link, which the status shows if it lasts.
      failed_when: standby_applied.rc not in [0, 3]

    - name: Wait until the copy is current
      ansible.builtin.command:
        argv: [/usr/bin/aquifer, link, status, "{{ aquifer_link.name }}", --wait, "{{ standby_config }}"]
      register: standby_status
      changed_when: false
      failed_when: false

    - name: Show the status of the link
      ansible.builtin.assert:
        that: standby_status.rc == 0
        success_msg: "{{ standby_status.stdout_lines }}"
        fail_msg: "{{ standby_status.stdout_lines + standby_status.stderr_lines }}"
      when: not ansible_check_mode
