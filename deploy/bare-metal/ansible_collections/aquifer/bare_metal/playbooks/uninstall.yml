---
# Removes the binary, unit, configuration and keys from aquifer_host (a host, a group, or "aquifer" for all). WAL and metadata
# stay unless aquifer_remove_data is true; the object store is never touched.
- name: Check the arguments
  ansible.builtin.import_playbook: target.yml

- name: Uninstall
  hosts: "{{ aquifer_host }}"
  become: true
  gather_facts: false
  roles:
    - aquifer.bare_metal.aquifer
  tasks:
    - name: Check whether the node is running
      ansible.builtin.systemd:
        name: aquifer.service
      register: uninstall_before
      failed_when: false

    - name: Require a running node, which uploads its WAL at shutdown
      ansible.builtin.assert:
        that: uninstall_before.status.ActiveState | default('') == 'active'
        fail_msg: >-
          the node is not running, so its WAL may hold the only copy of some records. Nothing was changed. Start the node and run this
          playbook again. A decommissioned node has no such records: add -e aquifer_accept_loss=true to remove its data.
        quiet: true
      when:
        - aquifer_remove_data | default(false) | bool
        - not aquifer_accept_loss | default(false) | bool

    - name: Check that the remaining cluster can spare the node
      when:
        - uninstall_before.status.ActiveState | default('') == 'active'
        - groups['aquifer'] | default([]) | difference(ansible_play_hosts_all) | length > 0
        - not aquifer_accept_loss | default(false) | bool
      block:
        - name: Require that no other node stops at the same time
          ansible.builtin.assert:
            that: >-
              ansible_play_hosts_all | map('extract', hostvars) | map(attribute='uninstall_before.status.ActiveState', default='')
              | select('eq', 'active') | list | length == 1
            fail_msg: Several running nodes may not be safe to stop together, so uninstall one at a time
            quiet: true

        - name: Query whether the node is safe to stop
          aquifer.bare_metal.health:
            safe_to_stop: ["{{ aquifer_node_id }}"]
            seconds: "{{ [aquifer_gate_limit_seconds | int, 30] | min }}"
      rescue:
        - name: Refuse to stop the node
          ansible.builtin.fail:
            msg: >-
              {{ ansible_failed_result.msg }}. Nothing was changed. To remove the whole cluster, use -e aquifer_host=aquifer. To stop
              this node nevertheless, add -e aquifer_accept_loss=true

    # A graceful shutdown uploads the records in the WAL.
    - name: Stop the node
      ansible.builtin.systemd:
        name: aquifer.service
        state: stopped
        enabled: false
      register: uninstall_stopped
      # There may be no unit any more.
      failed_when: uninstall_stopped is failed and 'Could not find' not in uninstall_stopped.msg

    - name: Read the result of the shutdown
      ansible.builtin.systemd:
        name: aquifer.service
      register: uninstall_unit
      failed_when: false

    - name: Check that the node shut down cleanly
      ansible.builtin.assert:
        that: uninstall_unit.status.Result | default('success') == 'success'
        fail_msg: >-
          the node did not shut down cleanly, so its WAL may hold the only copy of some records. Nothing was removed. Fix the error in
          `journalctl -u aquifer`, start the node and run this playbook again, or add -e aquifer_accept_loss=true to remove the data anyway.
        quiet: true
      when:
        - aquifer_remove_data | default(false) | bool
        - not aquifer_accept_loss | default(false) | bool

    # During an object store outage, a graceful shutdown succeeds with records that are only in spools.
    - name: Check that the spool holds no objects
      when:
        - aquifer_is_broker
        - aquifer_remove_data | default(false) | bool
        - not aquifer_accept_loss | default(false) | bool
      block:
        - name: Find spooled objects
          ansible.builtin.find:
            paths: "{{ aquifer_effective_options['wal.dir'] }}/spool"
            patterns: "*.object"
          register: uninstall_spool

        - name: Require an empty spool
          ansible.builtin.assert:
            that: uninstall_spool.matched == 0
            fail_msg: >-
              the spool holds {{ uninstall_spool.matched }} objects that may not be in the object store yet. The node is stopped, and
              nothing was removed. Start the node, wait until `aquifer node status` reports no spooled objects, and run this playbook
              again, or add -e aquifer_accept_loss=true to remove the data anyway.
            quiet: true

    - name: Remove the package, if it is installed
      ansible.builtin.command:
        argv: [dpkg, --purge, aquifer]
        removes: /var/lib/dpkg/info/aquifer.list

    - name: Check whether the RPM package is installed
      ansible.builtin.command:
        argv: [sh, -c, rpm --query aquifer]
      register: uninstall_rpm
      changed_when: false
      check_mode: false
      # Debian hosts have no rpm.
      failed_when: false

    - name: Remove the RPM package
      ansible.builtin.command:
        argv: [dnf, --assumeyes, "--disablerepo=*", --noautoremove, remove, aquifer]
      changed_when: true
      when: uninstall_rpm.rc == 0

    - name: Close the ports in firewalld
      ansible.builtin.shell:
        cmd: >-
          firewall-cmd --permanent --zone={{ aquifer_firewalld_zone | quote }} --remove-service=aquifer
          && firewall-cmd --permanent --delete-service=aquifer && rm -f {{ aquifer_firewalld_file }}.old && firewall-cmd --reload
        removes: "{{ aquifer_firewalld_file }}"
      when: aquifer_firewalld_zone | length > 0

    - name: Remove the binary, unit, configuration and keys
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop:
        - /etc/systemd/system/aquifer.service
        - "{{ aquifer_dropin_file | dirname }}"
        - "{{ aquifer_mounts_file }}"
        - /var/cache/aquifer
        - /usr/bin/aquifer
        - /etc/aquifer
      notify: Reload systemd

    - name: Remove WAL and metadata
      when: aquifer_remove_data | default(false) | bool
      block:
        - name: Remove the directories, except for mount points
          ansible.builtin.command:
            argv: [find, "{{ item }}", -depth, "(", "!", -type, d, -o, -empty, "!", -exec, mountpoint, -q, "{}", ";", ")", -delete]
            removes: "{{ item }}"
          loop: "{{ aquifer_directories + ['/var/lib/aquifer'] }}"

        - name: Remove the user
          ansible.builtin.user:
            name: aquifer
            state: absent
  handlers:
    - name: Reload systemd
      ansible.builtin.systemd:
        daemon_reload: true
