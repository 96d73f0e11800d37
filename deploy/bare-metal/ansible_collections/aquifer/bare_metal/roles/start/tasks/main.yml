---
# The unit becomes active only when the node serves clients, which at the first start needs all controllers. So the start does not block.
- name: Start the node and wait for it
  block:
    - name: Start the node with the installed files
      ansible.builtin.systemd_service:
        name: aquifer.service
        state: restarted
        no_block: true

    - name: Wait until the node is ready
      ansible.builtin.uri:
        url: "{{ aquifer_http_scheme }}://{{ aquifer_effective_options['http.listen'] }}/readyz"
        # The request is local, and the certificate need not name the local address.
        validate_certs: false
      register: start_ready
      until: start_ready.status == 200
      retries: "{{ aquifer_start_limit_seconds }}"
      delay: 1
      when: not ansible_check_mode
  rescue:
    - name: Read the node's log
      ansible.builtin.command: journalctl --unit=aquifer.service --lines=20 --no-pager --output=cat
      register: start_log
      changed_when: false

    - name: The node did not become ready
      ansible.builtin.fail:
        msg: >-
          node {{ aquifer_node_id }} is not ready {{ aquifer_start_limit_seconds }} s after its start
          ({{ start_ready.msg | default('it could not be started') }}). The end of its log:
          {{ start_log.stdout }}
