---
# Tries and installs all of a node's files. These tasks never stop or start a node.
- name: Prepare the host
  ansible.builtin.import_tasks: prepare.yml

- name: Try and install the files
  aquifer.bare_metal.node:
    state: installed
    program: "{{ install_program }}"
    files: "{{ install_files }}"
    site_files: "{{ install_site_files }}"
    rollout: "{{ aquifer_rollout | combine(install_rollout) }}"

- name: Open the ports in firewalld
  ansible.builtin.include_tasks: firewall.yml
  when: aquifer_firewalld_zone | length > 0
