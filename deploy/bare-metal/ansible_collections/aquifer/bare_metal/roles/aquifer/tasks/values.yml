---
# A playbook that needs only some variables lists them in aquifer_checked_names, so that it needs no other secrets.
- name: Reject values that YAML has altered
  aquifer.bare_metal.check_values:
    specification: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.inventory.options }}"
    names: "{{ aquifer_checked_names | default([]) }}"
