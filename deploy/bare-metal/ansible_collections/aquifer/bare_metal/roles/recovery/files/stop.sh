#!/bin/sh
# Stops the node, if it is installed. Without a quorum, a graceful shutdown would wait for minutes and hand nothing over, so
# the node is killed after a few seconds. Its WAL and its metadata survive that.
set -eu

systemctl cat aquifer.service >/dev/null 2>&1 || exit 0
if ! timeout --foreground 5 systemctl stop aquifer.service; then
  # The process may have exited meanwhile.
  systemctl kill --signal=KILL aquifer.service || true
  systemctl stop aquifer.service
fi
# Resets the limit on starts, which a node without a quorum may have reached. This fails if systemd has unloaded the unit.
systemctl reset-failed aquifer.service 2>/dev/null || true
