---
# Reads the metadata in recovery_metadata_dir on each controller, sets recovery_survivor, and shows its dry run.
- name: Read the controller's metadata
  ansible.builtin.command:
    argv: "{{ recovery_force_command + ['--dry-run', '--json', '--without-store', '--set=metadata.dir=' ~ recovery_metadata_dir] }}"
  register: recovery_read
  changed_when: false
  # A controller with damaged metadata is not a survivor.
  failed_when: false
  when: recovery_has_metadata

- name: Record the controller's report
  ansible.builtin.set_fact:
    recovery_report: >-
      {{ recovery_read.stdout | from_json | combine({'host': inventory_hostname}) if recovery_read.rc | default(1) == 0 else {} }}

- name: Show why the metadata cannot be used
  ansible.builtin.debug:
    msg: "{{ recovery_read.stderr | default('') or recovery_read.msg | default('') }}"
  when: recovery_has_metadata and recovery_report | length == 0

- name: Require a survivor
  ansible.builtin.assert:
    that: recovery_candidates | length > 0
    fail_msg: >-
      {{ aquifer_host ~ ' is not a reachable controller with' if aquifer_host is defined else 'no reachable controller has' }}
      usable metadata. If no controller has any, run the playbook restore
    quiet: true

- name: Choose the survivor
  ansible.builtin.set_fact:
    recovery_survivor: "{{ recovery_candidates | first }}"

# `aquifer quorum force` cannot detect this case after the playbook has stopped the nodes.
- name: Require that the majority is lost
  ansible.builtin.assert:
    that: recovery_voters | length * 2 <= recovery_survivor.voters | length
    fail_msg: >-
      {{ recovery_voters | map(attribute='host') | join(', ') }} still have their metadata and are a majority of the voters, so the
      quorum needs no force. Start them with the playbook site, and use the playbook replace for lost hosts
    quiet: true
  vars:
    recovery_voters: "{{ recovery_survivors | selectattr('node', 'in', recovery_survivor.voters) | list }}"

- name: Run the command as a dry run
  ansible.builtin.command:
    argv: "{{ recovery_force_command + recovery_force_flags + ['--dry-run', '--set=metadata.dir=' ~ recovery_metadata_dir] }}"
  register: recovery_plan
  changed_when: false
  when: inventory_hostname == recovery_survivor.host

- name: Show what may be lost
  ansible.builtin.debug:
    msg: "{{ recovery_plan.stdout }}"
  when: inventory_hostname == recovery_survivor.host
