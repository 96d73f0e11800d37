---
# roll_install: "nothing", "binary" or "everything"; roll_restart: "always", or "due" for nodes whose process is older than the
# installed files.
- name: Install everything
  ansible.builtin.include_role:
    name: aquifer.bare_metal.install
  when: roll_install == 'everything'

- name: Install the binary
  ansible.builtin.include_role:
    name: aquifer.bare_metal.install
    tasks_from: binary.yml
  when: roll_install == 'binary'

- name: Find files that are newer than the running process
  ansible.builtin.script:
    cmd: newer.sh /usr/bin/aquifer /etc/aquifer {{ aquifer_unit_file }} {{ aquifer_dropin_file }}
    executable: sh
  register: roll_newer
  changed_when: false
  when: roll_restart == 'due'

- name: Restart the node
  ansible.builtin.include_role:
    name: aquifer.bare_metal.restart
  when: roll_restart == 'always' or roll_newer.stdout | default('') | trim | length > 0

- name: Mark this host as updated
  ansible.builtin.set_fact:
    roll_done: true
