---
# Empties the directories in recovery_emptied. Only the disk cache is deleted.
- name: Move the old data aside
  ansible.builtin.script:
    cmd: >-
      move_aside.sh {{ item | quote }} {{ aquifer_effective_options['wal.dir'] | quote }}
      {{ (aquifer_directories + aquifer_local_stores) | map('quote') | join(' ') }}
    executable: sh
  loop: "{{ recovery_emptied }}"
  register: recovery_moved
  changed_when: "'moved to' in recovery_moved.stdout | default('')"
