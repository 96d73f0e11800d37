---
- name: Check the values
  ansible.builtin.import_role:
    name: aquifer.bare_metal.aquifer
    tasks_from: values.yml
  vars:
    aquifer_checked_names: [aquifer_other_site]

- name: Find a live broker
  ansible.builtin.import_role:
    name: aquifer.bare_metal.survey
    tasks_from: live_node.yml
  vars:
    survey_candidates: "{{ aquifer_broker_hosts }}"

- name: Require the other site and a live broker
  ansible.builtin.assert:
    that: aquifer_other_site | length > 0 and survey_live_host | length > 0
    fail_msg: >-
      {{ 'No reachable broker has contact with the metadata quorum. Run site first' if aquifer_other_site
         else 'Set aquifer_other_site in the inventories of both sites, and run site with each of them' }}
    quiet: true
  run_once: true

- name: Query the link
  ansible.builtin.import_role:
    name: aquifer.bare_metal.survey
    tasks_from: link.yml
