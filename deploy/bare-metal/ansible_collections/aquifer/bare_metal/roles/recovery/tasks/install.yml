---
- name: Create certificates
  ansible.builtin.include_role:
    name: aquifer.bare_metal.certificates

- name: Install Aquifer
  ansible.builtin.include_role:
    name: aquifer.bare_metal.install
