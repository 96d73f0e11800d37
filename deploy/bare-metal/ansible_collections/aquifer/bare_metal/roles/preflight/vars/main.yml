---
# Checks of the facts that files/look.sh reports. A failure ends the run before any change; a warning is only printed.
preflight_seen: "{{ dict(preflight_look.stdout_lines | map('split', ' ', 1)) }}"
preflight_engine: "{{ preflight_options['wal.io.engine'] | default('auto') if aquifer_is_broker else 'none' }}"
preflight_uring: "{{ preflight_engine == 'io_uring' }}"
preflight_format: >-
  {{ 'deb' if preflight_seen.family.split() | intersect(['debian', 'ubuntu']) | length > 0
     else 'rpm' if preflight_seen.family.split() | intersect(['rhel', 'fedora', 'centos']) | length > 0 else 'unknown' }}
# In a cluster, a broker also stores copies of other brokers' WAL segments. The defaults grow only into free space.
preflight_wal_sizes: >-
  {{ [preflight_options['wal.size'] | default('2GiB')]
     + ([preflight_options['wal.mirror.size'] | default('2GiB')]
        if groups['aquifer'] | length > 1 and 'mirror' not in aquifer_wal_submounts else []) }}
preflight_wal_bytes: "{{ preflight_wal_sizes | map('regex_replace', '[iB ]', '') | map('human_to_bytes') | sum }}"
preflight_wal_place: "wal.dir {{ preflight_options['wal.dir'] }} is on {{ preflight_seen.wal_mount }} ({{ preflight_seen.wal_fstype }})"
preflight_unmounted: "{{ aquifer_wal_submounts | difference(preflight_seen.wal_submounts.split()) }}"
preflight_ports: >-
  {{ (preflight_options['listeners'].split(',') + [preflight_options['http.listen']])
     | map('regex_search', '[0-9]+ *$') | map('trim') | list }}
preflight_taken: "{{ preflight_seen.listening.split() | intersect(preflight_ports) }}"
preflight_remote_fstypes: [tmpfs, ramfs, nfs, nfs4, cifs, smb3, ceph, fuse, fuseblk, fuse.sshfs, 9p, squashfs]

preflight_failures:
  - when: "{{ preflight_seen.init != 'systemd' }}"
    say: "the init system is {{ preflight_seen.init }}: this collection needs systemd"
  - when: "{{ preflight_seen.systemd | int < 239 }}"
    say: "systemd {{ preflight_seen.systemd }}: this collection needs 239 or later"
  - when: "{{ preflight_seen.glibc is version('2.28', '<') }}"
    say: "glibc {{ preflight_seen.glibc }}: Aquifer needs 2.28 or later"
  - when: "{{ preflight_seen.ansible_python == 'no' and ansible_version.full is version('2.17', '>=') and ansible_python_interpreter is not defined }}"
    say: "this version of Ansible needs Python 3.8 or later on the host: on RHEL 8, run `dnf install python3.12`"
  - when: "{{ aquifer_package | length > 0 and preflight_format not in [aquifer_package_format, 'unknown'] }}"
    say: "the distribution is {{ preflight_seen.distribution }}: set aquifer_package to the .{{ preflight_format }} file for this host"
  - when: "{{ aquifer_firewalld_zone | length > 0 and preflight_seen.firewalld != 'active' }}"
    say: "aquifer_firewalld_zone is set, but firewalld is not running: start firewalld, or remove the variable for this host"
  - when: "{{ preflight_uring and preflight_seen.kernel is version('5.6', '<') }}"
    say: >-
      Linux {{ preflight_seen.kernel }} lacks the io_uring features that the WAL needs: use 5.6 or later, or set
      wal.io.engine=threads in aquifer_options, which is slower
  - when: "{{ preflight_uring and preflight_seen.io_uring_disabled != '0' }}"
    say: >-
      io_uring is disabled (sysctl kernel.io_uring_disabled is {{ preflight_seen.io_uring_disabled }}): set it to 0, or set
      wal.io.engine=threads in aquifer_options, which is slower
  - when: "{{ aquifer_is_broker and aquifer_wal_mount | length > 0 and preflight_seen.wal_mount != aquifer_wal_mount }}"
    say: >-
      {{ preflight_wal_place }}, not on {{ aquifer_wal_mount }} (aquifer_wal_mount):
      {{ 'mount the device there, with a line in /etc/fstab' if (preflight_options['wal.dir'] ~ '/').startswith(aquifer_wal_mount ~ '/')
         else 'set wal.dir in aquifer_options to a directory below that mount point' }}
  - when: "{{ aquifer_is_broker and preflight_unmounted | length > 0 }}"
    say: >-
      no disk is mounted on {{ preflight_unmounted | join(' and ') }} in {{ preflight_options['wal.dir'] }} (aquifer_wal_submounts):
      mount the device there, with a line in /etc/fstab
  - when: "{{ aquifer_is_broker and preflight_seen.wal_fstype in preflight_remote_fstypes }}"
    say: "{{ preflight_wal_place }}: use ext4 or XFS on a local NVMe drive"
  # An existing WAL has already reserved its space.
  - when: >-
      {{ aquifer_is_broker and preflight_seen.wal_exists == 'no'
         and preflight_seen.wal_free | int < preflight_wal_bytes | int }}
    say: >-
      {{ preflight_wal_place }}, which has {{ preflight_seen.wal_free | int | human_readable }} free, but the WAL needs
      {{ preflight_wal_sizes | join(' and ') }} (wal.size, wal.mirror.size): free more space, lower these options or move wal.dir
  - when: "{{ preflight_seen.state in ['active', 'inactive', 'failed'] and preflight_taken | length > 0 }}"
    say: "port {{ preflight_taken | join(' and ') }} is in use by another program: stop it, or choose another port"

preflight_warnings:
  - when: "{{ aquifer_controller_hosts | length % 2 == 0 }}"
    say: "{{ aquifer_controller_hosts | length }} controllers tolerate no more failures than {{ aquifer_controller_hosts | length - 1 }}: use an odd number"
  - when: "{{ preflight_format == 'unknown' }}"
    say: "the distribution is {{ preflight_seen.distribution }}; this collection is made for the Debian and Red Hat families"
  - when: "{{ preflight_engine == 'auto' and (preflight_seen.kernel is version('5.6', '<') or preflight_seen.io_uring_disabled != '0') }}"
    say: >-
      io_uring is missing or disabled (Linux {{ preflight_seen.kernel }}, kernel.io_uring_disabled is
      {{ preflight_seen.io_uring_disabled }}), so the node falls back to the slower threads engine: enable io_uring, or set
      wal.io.engine=threads in aquifer_options
  - when: "{{ preflight_seen.firewalld == 'active' and not aquifer_firewalld_zone }}"
    say: >-
      firewalld is running and may block port {{ aquifer_public_ports | join(' and ') }}: set aquifer_firewalld_zone, or open the
      ports yourself
  - when: "{{ aquifer_is_broker and preflight_seen.wal_fstype not in ['ext4', 'xfs'] }}"
    say: "{{ preflight_wal_place }}; ext4 or XFS is recommended"
  - when: "{{ aquifer_is_broker and preflight_seen.wal_mount == '/' }}"
    say: "wal.dir is on the root file system: use a dedicated disk, and set aquifer_wal_mount to its mount point"
  - when: "{{ preflight_ports | map('int') | max >= preflight_seen.first_ephemeral | int }}"
    say: >-
      the kernel assigns ports from {{ preflight_seen.first_ephemeral }} upwards to outgoing connections, which can take the node's
      port while it restarts: choose lower ports
  - when: "{{ preflight_seen.open_files | int < 1048576 }}"
    say: >-
      open files are limited to {{ preflight_seen.open_files }}, but the unit requests 1048576; each connection needs one
      (max.connections). Raise fs.nr_open, or the container's limit
  - when: "{{ preflight_seen.locked_memory != 'unlimited' }}"
    say: >-
      locked memory is limited to {{ preflight_seen.locked_memory }} bytes, but the unit requests no limit; io_uring
      counts against this limit before Linux 5.12. Raise the container's limit
  - when: "{{ preflight_seen.clock_ahead | int | abs > aquifer_clock_warn_seconds | int }}"
    say: >-
      the clock differs from the control host's by {{ preflight_seen.clock_ahead }} s: set up NTP. S3 rejects requests if the
      clock is more than 900 s off
  - when: "{{ preflight_seen.clock_synchronised == 'no' }}"
    say: "the clock is not synchronized: set up NTP, such as systemd-timesyncd or chrony"
