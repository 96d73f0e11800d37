---
# A new link takes over the users of its cluster, so it must not be created with the primary's inventory.
- name: Query the links of the other site
  ansible.builtin.command:
    argv: [/usr/bin/aquifer, link, status, --format=json, "--command-config={{ aquifer_link_path }}.properties"]
  register: standby_other
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require that the other site responds
  ansible.builtin.assert:
    that: standby_other.rc in [0, 3]
    fail_msg: >-
      The other site cannot be queried. Check aquifer_other_site, and run site with the inventories of both sites.
      {{ standby_other.stderr }}
    quiet: true

- name: Require that the other site has no such link
  ansible.builtin.assert:
    that: standby_found | length == 0
    fail_msg: >-
      {{ 'The other site has failed over from this cluster. Follow docs/operate/standby.md#returning-after-a-failover first'
         if standby_found[0].failover | default(none)
         else 'This cluster is the primary, and the other site is its standby. To exchange their roles, run the playbook switch with the
         inventory of the other site' }}
    quiet: true
  vars:
    standby_found: "{{ standby_other.stdout | from_json | selectattr('name', 'eq', aquifer_link.name) | list }}"

- name: Count the partitions of this cluster
  ansible.builtin.command:
    argv: [/usr/bin/aquifer, node, status, "{{ item }}", --format=json, "{{ standby_config }}"]
  loop: "{{ aquifer_rollout.brokers }}"
  register: standby_nodes
  changed_when: false
  check_mode: false

- name: Require that this cluster is unused
  ansible.builtin.assert:
    that: standby_nodes.results | map(attribute='stdout') | map('from_json') | map(attribute='leads') | sum == 0
    fail_msg: >-
      This cluster has topics or groups of its own, so it may be the primary. Run this playbook with the inventory of the standby. If
      this cluster is to become the standby, add -e aquifer_skip_checks=own-topics
    quiet: true
  when: "'own-topics' not in aquifer_skip_checks"
