---
- name: Create certificates
  ansible.builtin.include_role:
    name: aquifer.bare_metal.certificates

- name: Install Aquifer
  ansible.builtin.include_role:
    name: aquifer.bare_metal.install
  vars:
    # The disaster may have hit these services too. The dry run tests the store.
    install_rollout: { skip_checks: [store, directory, identity-provider, links, data-location, certificates] }
