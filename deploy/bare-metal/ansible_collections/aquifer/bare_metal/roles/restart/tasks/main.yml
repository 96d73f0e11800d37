---
- name: Restart the node, with a health check before and after
  aquifer.bare_metal.node:
    state: started
    restart: true
    rollout: "{{ aquifer_rollout }}"
