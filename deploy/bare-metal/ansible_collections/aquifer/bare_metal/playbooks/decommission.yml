---
# Removes a node permanently: moves its partitions, removes it from the quorum and unregisters it. aquifer_host names its
# host, which may already be down.
- name: Check the arguments
  ansible.builtin.import_playbook: target.yml

- name: Remove the node from the cluster
  hosts: "{{ aquifer_host }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - aquifer.bare_metal.aquifer
  tasks:
    - name: Find another node that can handle the request
      ansible.builtin.import_role:
        name: aquifer.bare_metal.survey
        tasks_from: live_node.yml
      vars:
        survey_candidates: "{{ groups['aquifer'] | difference(ansible_play_hosts) }}"

    - name: Require such a node
      ansible.builtin.assert:
        that: survey_live_host | length > 0
        fail_msg: No other reachable node has contact with the metadata quorum. Start a majority of the controllers first
        quiet: true

    # The command would wait for the missing node, and the cluster would continue the removal after the playbook has failed.
    - name: Require that a live node can be spared while another node is down
      aquifer.bare_metal.health:
        safe_to_stop: ["{{ aquifer_node_id }}"]
      delegate_to: "{{ survey_live_host }}"
      when: decommission_down | length > 0 and aquifer_node_id | int not in decommission_down
      vars:
        decommission_down: >-
          {{ survey_health.conditions | selectattr('condition', 'in', ['node-down', 'node-unreachable']) | map(attribute='node') | list }}

    - name: Decommission the node
      ansible.builtin.command:
        argv:
          - /usr/bin/aquifer
          - node
          - decommission
          - "{{ aquifer_node_id }}"
          - --config
          - "{{ aquifer_config_file }}"
      delegate_to: "{{ survey_live_host }}"
      changed_when: true

    - name: Stop and disable the node
      ansible.builtin.systemd:
        name: aquifer.service
        state: stopped
        enabled: false
      ignore_unreachable: true
      any_errors_fatal: false
      register: decommission_stopped
      # The host may have been reinstalled.
      failed_when: decommission_stopped is failed and 'Could not find' not in decommission_stopped.msg

    - name: Show the remaining steps
      ansible.builtin.debug:
        msg: >-
          node {{ aquifer_node_id }} {{ 'would be' if ansible_check_mode else 'is' }} decommissioned. Run the playbook uninstall to remove
          Aquifer from the host. Then remove {{ inventory_hostname }} from the inventory and run site
