---
# Updates one host. With roll_pass "followers" the quorum leader is skipped; "rest" updates the hosts that remain.
- name: Check whether the node leads the quorum
  ansible.builtin.uri:
    url: "{{ item }}://{{ aquifer_effective_options['http.listen'] }}/metrics"
    # The request is local, and the certificate need not name the local address.
    validate_certs: false
    url_username: "{{ 'ansible' if 'http.password' in aquifer_secret_options else omit }}"
    url_password: "{{ aquifer_secret_options['http.password'] | default(omit) }}"
    force_basic_auth: true
    return_content: true
  # The node may still use the protocol of the previous configuration.
  loop: [https, http]
  register: roll_metrics
  # A node that does not respond is not the leader, and is updated: the update may be what it needs to start.
  failed_when: false
  when: roll_pass == 'followers' and not roll_done | default(false)

- name: Update this host
  ansible.builtin.include_tasks: turn.yml
  when:
    - not roll_done | default(false)
    # Matches the whole line, because the metric's help text begins in the same way.
    - >-
      roll_pass == 'rest' or roll_metrics.results | map(attribute='content', default='') | join('\n')
      is not search('^aquifer_quorum_leader 1$', multiline=true)
