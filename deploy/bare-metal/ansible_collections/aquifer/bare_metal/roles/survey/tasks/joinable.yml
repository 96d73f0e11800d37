---
# Fails unless empty hosts can join a running cluster.
- name: Query the cluster
  ansible.builtin.import_tasks: live_node.yml

- name: Require a quorum
  ansible.builtin.assert:
    that: survey_live_host | length > 0
    fail_msg: >-
      An empty host cannot join, because no reachable node has contact with a metadata quorum. To create a cluster, run site for all
      controllers together ({{ aquifer_controller_hosts | join(', ') }}). In an existing cluster, start a majority of the controllers,
      or run the playbook force_quorum if they are lost
    quiet: true
  run_once: true
