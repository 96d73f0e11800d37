---
# Makes this cluster the standby of aquifer_other_site, and waits until its copy is current.
- name: Find the reachable hosts
  ansible.builtin.import_playbook: survey.yml

- name: Follow the other site
  hosts: "{{ 'aquifer_reachable' if 'aquifer_reachable' in groups else 'aquifer' }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.standby
