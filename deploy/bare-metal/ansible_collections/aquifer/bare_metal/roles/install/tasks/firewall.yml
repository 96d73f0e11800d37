---
# The running firewall is compared with the inventory, so that a run completes the work of an interrupted one.
- name: Read the state of the firewall
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item }}"
  loop:
    - [--info-service=aquifer]
    - ["--zone={{ aquifer_firewalld_zone }}", --query-service=aquifer]
  register: install_firewall
  changed_when: false
  check_mode: false
  # The service may not exist yet.
  failed_when: false

- name: Define the firewalld service
  ansible.builtin.template:
    src: firewalld.xml.j2
    dest: "{{ aquifer_firewalld_file }}"
    owner: root
    group: root
    mode: "0644"

- name: Open the node's ports
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item }}"
  loop:
    # The first reload reads the service, and the second one applies the zone.
    - [--reload]
    - [--permanent, "--zone={{ aquifer_firewalld_zone }}", --add-service=aquifer]
    - [--reload]
  changed_when: true
  when: install_firewall.results[1].rc != 0 or install_open_ports | sort != install_ports | sort
