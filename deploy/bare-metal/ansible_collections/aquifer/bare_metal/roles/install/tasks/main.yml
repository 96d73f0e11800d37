---
# Installs all of a node's files. These tasks never stop or start a node.
- name: Create the user and directories
  ansible.builtin.import_tasks: directories.yml

- name: Install the binary or package
  ansible.builtin.import_tasks: binary.yml

- name: Install the configuration
  ansible.builtin.import_tasks: configuration.yml

- name: Open the ports in firewalld
  ansible.builtin.include_tasks: firewall.yml
  when: aquifer_firewalld_zone | length > 0

- name: Install the systemd unit
  ansible.builtin.import_tasks: unit.yml
