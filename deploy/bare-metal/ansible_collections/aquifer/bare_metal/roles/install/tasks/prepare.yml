---
# Creates what the trial of the settings needs. None of it affects a running node.
- name: Create the group
  ansible.builtin.group:
    name: aquifer
    system: true
    gid: "{{ aquifer_user_id if aquifer_user_id | int > 0 else omit }}"

- name: Create the user
  ansible.builtin.user:
    name: aquifer
    group: aquifer
    system: true
    uid: "{{ aquifer_user_id if aquifer_user_id | int > 0 else omit }}"
    home: /var/lib/aquifer
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the data directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: aquifer
    group: aquifer
    mode: "0750"
    # A new file system has no SELinux labels. A store may be on a shared file system, whose labels are not ours to change.
    setype: "{{ 'var_lib_t' if item in aquifer_directories + aquifer_submount_points else omit }}"
  loop: "{{ install_directories }}"
  register: install_created

# After a new installation of the operating system, the user can have another id. Other hosts may share a store.
- name: Give the node's existing data to the user
  ansible.builtin.command:
    argv: [chown, --recursive, "aquifer:aquifer", "{{ item }}"]
    # A mistyped path may name the directory of another program.
    removes: "{{ item }}/{{ 'log/db' if item == aquifer_effective_options['metadata.dir'] else 'disk.id' }}"
  loop: "{{ install_created.results | select('changed') | map(attribute='item') | select('in', aquifer_directories) | list }}"

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/aquifer
    state: directory
    owner: root
    group: aquifer
    mode: "0750"

# Debian maps a host's own name to 127.0.1.1, and a listener on that name would be unreachable.
- name: Resolve the node's host names
  ansible.builtin.command:
    argv: [getent, ahosts, "{{ item }}"]
  loop: "{{ [aquifer_address, aquifer_internal_address] | unique | reject('search', '^[0-9.]+$|:|^localhost$') | list }}"
  register: install_resolved
  changed_when: false
  check_mode: false
  # The trial reports a name that cannot be resolved.
  failed_when: false
