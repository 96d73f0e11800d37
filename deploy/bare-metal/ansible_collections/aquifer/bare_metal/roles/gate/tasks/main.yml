---
# Waits until the nodes of gate_hosts are ready and each of gate_nodes is safe to stop. After aquifer_gate_limit_seconds it
# fails, which ends the run. Conditions that do not forbid a stop are only shown, because this run may be their remedy.
- name: Every node is ready
  aquifer.bare_metal.health:
    ready: true
    seconds: "{{ aquifer_gate_limit_seconds }}"
  delegate_to: "{{ item }}"
  loop: "{{ gate_hosts }}"

- name: Every node is safe to stop
  aquifer.bare_metal.health:
    # A single node is never safe to stop.
    safe_to_stop: "{{ gate_nodes if groups['aquifer'] | length > 1 else [] }}"
    seconds: "{{ aquifer_gate_limit_seconds }}"
  register: gate_query

- name: Show the health conditions
  ansible.builtin.debug:
    var: gate_query.health
  when: (gate_query.health.conditions + gate_query.health.not_checked) | length > 0
