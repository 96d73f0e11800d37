---
- name: Install the binary
  ansible.builtin.copy:
    src: "{{ aquifer_binary }}"
    dest: /usr/bin/aquifer
    owner: root
    group: root
    mode: "0755"
    # With SELinux, systemd starts only programs of this type as ordinary services.
    setype: bin_t
  when: not aquifer_package

# The package manager contacts no repository, so the host needs no internet access.
- name: Install from a package
  when: aquifer_package | length > 0
  block:
    - name: Create the directory for the package
      ansible.builtin.file:
        path: "{{ aquifer_package_file | dirname }}"
        state: directory
        owner: root
        group: root
        mode: "0755"

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ aquifer_package }}"
        dest: "{{ aquifer_package_file }}"
        owner: root
        group: root
        mode: "0644"
      register: install_package

    - name: Install the package with the host's package manager
      ansible.builtin.include_tasks: "{{ aquifer_package_format }}.yml"

    # A unit of an earlier installation would hide the package's.
    - name: Remove a unit that would override the package's
      ansible.builtin.file:
        path: /etc/systemd/system/aquifer.service
        state: absent
