---
# Tries the new files without installing them, and sets install_plan.
- name: Prepare the host
  ansible.builtin.include_tasks: prepare.yml
  when: install_everything

# If all brokers tried a wrong password, the directory would lock its service account.
- name: Try the new settings on one broker
  aquifer.bare_metal.node: &trial
    state: tried
    program: "{{ install_program }}"
    files: "{{ install_files }}"
    site_files: "{{ install_site_files }}"
    restart: "{{ install_restart }}"
    rollout: "{{ aquifer_rollout }}"
    other_site: "{{ aquifer_link.name if aquifer_other_site else '' }}"
  changed_when: false
  when:
    - aquifer_ldap | length > 0 or 'ldap.url' in aquifer_options
    - inventory_hostname in (ansible_play_hosts | select('in', aquifer_broker_hosts) | list)[-1:]

- name: Try the new settings
  aquifer.bare_metal.node: *trial
  register: install_plan

- name: Show the plan
  ansible.builtin.debug:
    msg: >-
      {{ [inventory_hostname ~ ' will ' ~ install_verbs[install_plan.action] ~ (': ' if install_plan.subjects else '')
          ~ install_plan.subjects | join(', ')] + install_plan.notes }}
  vars:
    install_verbs: { start: start, restart: restart, reload: keep running and receive files, install: start at boot }
  when: install_plan.action != 'none'
