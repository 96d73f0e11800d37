---
- name: Stop the node
  ansible.builtin.script:
    cmd: stop.sh
    executable: sh
  changed_when: preflight_seen.state not in ['inactive', 'failed']
