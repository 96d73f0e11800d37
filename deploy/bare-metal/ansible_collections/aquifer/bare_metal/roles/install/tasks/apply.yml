---
# Carries out install_plan, and sets install_result.
- name: Open the new ports in firewalld
  ansible.builtin.include_tasks: firewall.yml
  vars:
    # The node returns to its old ports if the restart fails.
    install_keeps_ports: "{{ install_plan.action == 'restart' }}"
  when: install_everything and aquifer_firewalld_zone | length > 0

- name: Update the node
  aquifer.bare_metal.node:
    state: started
    program: "{{ install_program }}"
    files: "{{ install_files }}"
    site_files: "{{ install_site_files }}"
    restart: "{{ install_plan.action == 'restart' and install_restart }}"
    concurrent: "{{ install_plan.action != 'restart' }}"
    rollout: >-
      {{ aquifer_rollout | combine({'restarted': install_earlier | map(attribute='node') | list,
                                    'last_health': install_earlier[-1].health | default(none)}) }}
  register: install_result
  vars:
    install_earlier: >-
      {{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('install_result', 'defined') | selectattr('install_plan.in_turn')
         | map(attribute='install_result') | selectattr('health', 'defined') | list }}
  when: install_plan.action != 'none'

- name: Close the old ports in firewalld
  ansible.builtin.include_tasks: firewall.yml
  when: install_everything and aquifer_firewalld_zone | length > 0 and install_plan.action == 'restart'
