---
# Installs all of a node's files. These tasks never stop or start a node.
- name: Create the user and directories
  ansible.builtin.import_tasks: directories.yml

- name: Install the binary or package
  ansible.builtin.import_tasks: binary.yml

- name: Install the configuration
  ansible.builtin.import_tasks: configuration.yml

- name: Install the systemd unit
  ansible.builtin.import_tasks: unit.yml
