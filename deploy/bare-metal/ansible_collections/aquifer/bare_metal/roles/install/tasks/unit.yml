---
- name: Install the unit file
  ansible.builtin.copy:
    src: aquifer.service
    dest: "{{ aquifer_unit_file }}"
    owner: root
    group: root
    mode: "0644"
  when: not aquifer_package

- name: Create the unit's drop-in directory
  ansible.builtin.file:
    path: "{{ aquifer_dropin_file | dirname }}"
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Write the unit's drop-in file
  ansible.builtin.template:
    src: inventory.conf.j2
    dest: "{{ aquifer_dropin_file }}"
    owner: root
    group: root
    mode: "0644"

- name: Enable the unit
  ansible.builtin.systemd_service:
    name: aquifer.service
    enabled: true
    # Always reload, because an interrupted run may have changed the unit without reloading.
    daemon_reload: true
