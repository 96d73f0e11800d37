---
- name: Start the node with the installed files, and wait until it is ready
  aquifer.bare_metal.node:
    state: started
    rollout: "{{ aquifer_rollout }}"
