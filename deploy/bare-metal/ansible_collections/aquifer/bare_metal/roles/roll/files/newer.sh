#!/bin/sh
# newer.sh PATH ...: prints the files that have changed since the node was started, except for those that it reloads.
set -eu

# In RHEL 8 and Ubuntu 20.04, systemctl prints this time only in whole seconds. busctl prints "t MICROSECONDS".
started=$(busctl get-property org.freedesktop.systemd1 /org/freedesktop/systemd1/unit/aquifer_2eservice \
  org.freedesktop.systemd1.Service ExecMainStartTimestamp)
started=${started#t }
find "$@" -type f -not -name 'listener-*' -newerct "$(printf '@%d.%06d' $((started / 1000000)) $((started % 1000000)))"
