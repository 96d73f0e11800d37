---
- name: Run the restore as a dry run
  ansible.builtin.command:
    argv: >-
      {{ recovery_restore_command + ['--dry-run']
         + (['--point=' ~ aquifer_restore_point] if aquifer_restore_point is defined else [])
         + (['--at=' ~ aquifer_restore_at] if aquifer_restore_at is defined and aquifer_restore_point is undefined else []) }}
  register: recovery_plan
  changed_when: false
  when: inventory_hostname == recovery_restore_host

- name: Show the restore point
  ansible.builtin.debug:
    msg: "{{ recovery_plan.stdout }}"
  when: inventory_hostname == recovery_restore_host
