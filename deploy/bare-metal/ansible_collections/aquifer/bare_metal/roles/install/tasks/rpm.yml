---
# Ansible's dnf module is not used: it needs bindings that RHEL 8 has only for Python 3.6, which Ansible no longer supports.
- name: Read the versions of the package and of the installation
  ansible.builtin.command:
    argv: "{{ ['rpm', '--query', '--queryformat', '%{VERSION}-%{RELEASE}'] + item }}"
  loop:
    - [--package, "{{ aquifer_package_file }}"]
    - [aquifer]
  register: install_versions
  changed_when: false
  check_mode: false
  # There may be no installation, and in check mode no file. An invalid package fails at the installation below.
  failed_when: false

- name: Install the package
  ansible.builtin.command:
    # `install` also upgrades and downgrades, but it ignores a new build of the installed version.
    argv: [dnf, --assumeyes, "--disablerepo=*", "{{ 'reinstall' if install_is_current else 'install' }}", "{{ aquifer_package_file }}"]
  changed_when: true
  # An earlier run may have failed after it copied the file.
  when: install_package is changed or not install_is_current
  vars:
    install_is_current: >-
      {{ install_versions.results[1].rc == 0 and install_versions.results[0].stdout == install_versions.results[1].stdout }}
