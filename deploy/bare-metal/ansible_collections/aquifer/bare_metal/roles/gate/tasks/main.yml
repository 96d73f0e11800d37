---
# Waits until the nodes of gate_hosts are ready and each of gate_nodes is safe to stop. After aquifer_gate_limit_seconds it
# fails, which ends the run. Conditions that do not forbid a stop are only shown, because this run may be their remedy.
- name: Every node is ready
  ansible.builtin.script:
    cmd: ready.py {{ gate_options['http.listen'] }}
    executable: python3
  delegate_to: "{{ item }}"
  loop: "{{ gate_hosts }}"
  register: gate_ready
  changed_when: false
  check_mode: false
  until: gate_ready.rc | default(1) == 0
  retries: "{{ (aquifer_gate_limit_seconds / 5) | int }}"
  delay: 5
  vars:
    # The options of that host, as far as the inventory defines them.
    gate_options: >-
      {{ aquifer_derived_options | combine(hostvars[item].aquifer_options | default({}),
                                           hostvars[item].aquifer_host_options | default({})) }}

- name: The node is safe to stop
  ansible.builtin.command:
    argv:
      - /usr/bin/aquifer
      - node
      - safe-to-stop
      - "{{ item }}"
      - --config
      - "{{ aquifer_config_file }}"
  loop: "{{ gate_nodes }}"
  register: gate_safe
  changed_when: false
  check_mode: false
  # Exit code 0 means safe, 3 means not safe yet, and any other code is an error.
  until: gate_safe.rc != 3
  retries: "{{ (aquifer_gate_limit_seconds / 5) | int }}"
  delay: 5
  failed_when: gate_safe.rc != 0
  # A single node is never safe to stop.
  when: groups['aquifer'] | length > 1

- name: Query the health conditions
  ansible.builtin.command:
    argv: [/usr/bin/aquifer, node, conditions, --format, json, --config, "{{ aquifer_config_file }}"]
  register: gate_query
  changed_when: false
  check_mode: false
  # An earlier release lacks the command, and a starting node may not have its admin socket yet.
  failed_when: false

# The fields are described in docs/operate/monitoring.md#checking-cluster-health.
- name: Record the health conditions
  ansible.builtin.set_fact:
    gate_health: >-
      {{ gate_query.stdout | from_json if gate_query.rc in [0, 3]
         else {'conditions': [], 'not_checked': ['all nodes (' ~ gate_query.stderr | default('') ~ ')']} }}

- name: Show the health conditions
  ansible.builtin.debug:
    var: gate_health
  when: (gate_health.conditions + gate_health.not_checked) | length > 0
