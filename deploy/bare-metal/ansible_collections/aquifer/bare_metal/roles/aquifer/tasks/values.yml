---
- name: Reject values that YAML has altered
  aquifer.bare_metal.check_values:
    specification: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.inventory.options }}"
