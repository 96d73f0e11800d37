---
- name: Validate the inventory
  ansible.builtin.include_role:
    name: aquifer.bare_metal.aquifer
    tasks_from: inventory

- name: Evaluate the options once
  ansible.builtin.set_fact:
    preflight_options: "{{ aquifer_effective_options }}"

- name: Inspect the host
  ansible.builtin.script:
    cmd: >-
      look.sh {{ preflight_options['wal.dir'] | quote }} {{ preflight_options['metadata.dir'] | quote }}
      {{ now(fmt='%s') }}
    executable: sh
  register: preflight_look
  changed_when: false
  check_mode: false

- name: Check that the host meets the requirements
  ansible.builtin.assert:
    that: preflight_found | length == 0
    fail_msg: "{{ preflight_found }}"
    quiet: true
  vars:
    preflight_found: "{{ preflight_failures | selectattr('when') | map(attribute='say') }}"

- name: Show warnings
  ansible.builtin.debug:
    msg: "{{ preflight_found }}"
  when: preflight_found | length > 0
  vars:
    preflight_found: "{{ preflight_warnings | selectattr('when') | map(attribute='say') }}"
