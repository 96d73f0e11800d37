---
# Shows the cluster's status and addresses. It needs the results of live_node.yml.
- name: Connect to the listeners
  aquifer.bare_metal.health:
    describe: true
  register: survey_described
  # In check mode, a host may have no node yet.
  when: survey_live_host | length > 0 or not ansible_check_mode

- name: Show the cluster's status and address
  ansible.builtin.debug:
    msg: >-
      {{ ansible_play_hosts | aquifer.bare_metal.summary(hostvars, groups['aquifer'], survey_health,
           {'protocols': aquifer_protocols, 'ca': '' if aquifer_keystore else aquifer_paths.certs ~ '/ca.pem'}) }}
  when: survey_described is not skipped
  run_once: true
