#!/bin/sh
# Prints the host facts that vars/main.yml checks, one "name value" pair on each line. Changes nothing.
# look.sh WAL_DIR METADATA_DIR CLOCK      CLOCK: seconds since 1970 on the control host
set -eu

# The nearest existing ancestor, because wal.dir may be created later.
existing=$1
until [ -d "$existing" ]; do existing=$(dirname "$existing"); done
file_system=$(df --block-size=1 --output=fstype,avail,target "$existing" | tail -n 1)

echo "kernel $(uname -r)"
# Kernels before Linux 6.6 lack this setting.
echo "io_uring_disabled $(cat /proc/sys/kernel/io_uring_disabled 2>/dev/null || echo 0)"
echo "init $(cat /proc/1/comm)"
echo "distribution $(. /etc/os-release && echo "$ID")"
echo "family $(. /etc/os-release && echo "$ID ${ID_LIKE:-}")"
echo "systemd $(systemctl --version | awk 'NR == 1 { print $2 + 0 }')"
echo "glibc $(getconf GNU_LIBC_VERSION 2>/dev/null | awk '{ version = $2 } END { print version ? version : 0 }')"
# Ansible's modules need a newer Python than RHEL 8 installs by default.
python=no
for program in python3 /usr/bin/python3.*; do
  if "$program" -c 'import sys; sys.exit(sys.version_info < (3, 8))' >/dev/null 2>&1; then
    python=yes
    break
  fi
done
echo "ansible_python $python"
echo "firewalld $(systemctl show --property=ActiveState --value firewalld.service)"
echo "wal_exists $([ -e "$1/disk.id" ] && echo yes || echo no)"
echo "metadata_exists $([ -e "$2/log" ] && echo yes || echo no)"
echo "wal_fstype $(echo "$file_system" | awk '{ print $1 }')"
echo "wal_free $(echo "$file_system" | awk '{ print $2 }')"
echo "wal_mount $(echo "$file_system" | awk '{ print $3 }')"
echo "wal_submounts -$(for name in cache spool mirror; do ! mountpoint -q "$1/$name" || printf ' %s' $name; done)"
echo "state $(systemctl show --property=ActiveState --value aquifer.service)"
# The ports on which only other programs listen.
echo "listening $(ss --listening --tcp --numeric --no-header --processes | awk -v own="pid=$(systemctl show --property=MainPID --value aquifer.service)," '
  { sub(/.*:/, "", $4); is_own[$4] += index($0, own) } END { for (port in is_own) if (!is_own[port]) printf "%s ", port }')"
echo "first_ephemeral $(awk '{ print $1 }' /proc/sys/net/ipv4/ip_local_port_range)"
echo "clock_ahead $(($(date +%s) - $3))"
# The output may be empty on a host that has just booted.
synchronised=$(timedatectl show --property=NTPSynchronized --value 2>/dev/null) || true
echo "clock_synchronised ${synchronised:-unknown}"
# In a container, a unit's effective limits can differ from the requested limits that `systemctl show` prints.
# SELinux may forbid `systemd-run --pipe` in an SSH session, so the unit writes to a file.
limits=$(mktemp /run/aquifer-limits.XXXXXX)
trap 'rm -f "$limits"' EXIT
systemd-run --quiet --wait --collect --property=LimitNOFILE=1048576 --property=LimitMEMLOCK=infinity \
  cp /proc/self/limits "$limits" || true
awk '/^Max open files/ { print "open_files", $4 } /^Max locked memory/ { print "locked_memory", $4 }' "$limits"
