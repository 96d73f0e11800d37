#!/bin/sh
# Runs after a removal. /var/lib/aquifer stays, because its WAL may hold records that are not in the object store.
set -e

[ ! -d /run/systemd/system ] || systemctl daemon-reload
if [ -d /var/lib/aquifer ]; then
  case "${1:-}" in
    remove | 0) echo "aquifer: the node's files stay in /var/lib/aquifer" ;;
  esac
fi
