---
# Sets survey_link to the status of the link of aquifer_other_site, or to an empty mapping. It needs survey_live_host.
- name: Query the cluster's links
  ansible.builtin.command:
    argv: [/usr/bin/aquifer, link, status, --format, json, --config, "{{ aquifer_config_file }}"]
  delegate_to: "{{ survey_live_host }}"
  register: survey_links
  changed_when: false
  # The exit code 3 reports a problem of a link.
  failed_when: survey_links.rc not in [0, 3]
  check_mode: false
  run_once: true

- name: Select the link to the other site
  ansible.builtin.set_fact:
    survey_link: "{{ (survey_links.stdout | from_json | selectattr('name', 'eq', aquifer_link.name) | list + [{}]) | first }}"
  run_once: true
