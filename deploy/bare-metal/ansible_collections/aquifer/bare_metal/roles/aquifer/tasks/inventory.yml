---
# Ansible has already checked the types against meta/argument_specs.yml. These checks cover the remaining rules.
- name: Check the values
  ansible.builtin.import_tasks: values.yml

- name: Check that the inventory is consistent
  ansible.builtin.assert:
    that: aquifer_found | length == 0
    fail_msg: "{{ aquifer_found }}"
    quiet: true
  vars:
    aquifer_found: "{{ aquifer_inventory_faults | selectattr('when') | map(attribute='say') }}"
