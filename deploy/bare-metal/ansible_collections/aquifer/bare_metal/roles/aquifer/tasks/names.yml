---
- name: Reject misspelt variables
  aquifer.bare_metal.check_names:
    known: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.inventory.options | list }}"
    derived: "{{ lookup('ansible.builtin.file', role_path ~ '/vars/main.yml') | regex_findall('(?m)^aquifer_[a-z_]+') }}"
  when: "'variable-names' not in aquifer_skip_checks"
