---
- name: Read the package's version
  ansible.builtin.command:
    argv: [dpkg-deb, --show, "--showformat=${Version}", "{{ aquifer_package_file }}"]
  register: install_version
  changed_when: false
  check_mode: false
  # In check mode the file was not copied. An invalid package fails at the installation below.
  failed_when: false

- name: Read the installed version
  ansible.builtin.command:
    argv: [dpkg-query, --show, --showformat, "${db:Status-Abbrev}${Version}", aquifer]
  register: install_status
  changed_when: false
  check_mode: false
  # The package may not be installed.
  failed_when: false

- name: Install the package
  ansible.builtin.command:
    # Keep the configuration that was generated from the inventory.
    argv: [dpkg, --install, --force-confdef, --force-confold, "{{ aquifer_package_file }}"]
  changed_when: true
  # An earlier run may have failed after it copied the file.
  when: install_package is changed or install_status.stdout != 'ii ' ~ install_version.stdout
