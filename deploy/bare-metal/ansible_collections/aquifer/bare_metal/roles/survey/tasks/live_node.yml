---
# Sets survey_live_host to a host whose node has contact with the quorum, or to an empty string. It also sets survey_health.
# Hosts outside --limit are queried last, and the loop skips all hosts after the first success.
- name: Find a node that has contact with the quorum
  aquifer.bare_metal.health:
  delegate_to: "{{ item }}"
  loop: >-
    {{ (ansible_play_hosts + groups['aquifer']) | unique | select('in', survey_candidates) | reject('in', aquifer_unreachable_hosts) | list }}
  loop_control:
    index_var: survey_index
  register: survey_query
  when: survey_index == 0 or not (survey_query.skipped | default(false) or survey_query.has_quorum | default(false))
  ignore_unreachable: true
  ignore_errors: true
  run_once: true

- name: Choose that node
  ansible.builtin.set_fact:
    survey_live_host: "{{ survey_found[0].item | default('') }}"
    survey_health: "{{ survey_found[0].health | default({'conditions': [], 'not_checked': ['all nodes (none has contact with the quorum)']}) }}"
  vars:
    survey_found: "{{ survey_query.results | default([]) | selectattr('has_quorum', 'defined') | selectattr('has_quorum') | list }}"
  run_once: true
