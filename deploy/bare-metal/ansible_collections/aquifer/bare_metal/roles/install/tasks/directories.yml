---
- name: Create the group
  ansible.builtin.group:
    name: aquifer
    system: true
    gid: "{{ aquifer_user_id if aquifer_user_id > 0 else omit }}"

- name: Create the user
  ansible.builtin.user:
    name: aquifer
    group: aquifer
    system: true
    uid: "{{ aquifer_user_id if aquifer_user_id > 0 else omit }}"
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
    setype: "{{ 'var_lib_t' if item in aquifer_directories else omit }}"
  loop: "{{ aquifer_directories + aquifer_local_stores }}"

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/aquifer
    state: directory
    owner: root
    group: aquifer
    mode: "0750"
