#!/bin/sh
# After installation and upgrade. Nothing is started or stopped: a new node needs its configuration first, and nodes of a
# cluster restart one after the other.
set -e

if ! getent passwd aquifer >/dev/null; then
  getent group aquifer >/dev/null || groupadd --system aquifer
  useradd --system --gid aquifer --home-dir /var/lib/aquifer --no-create-home --shell /usr/sbin/nologin aquifer
fi
# The configuration may hold secrets. Only a first installation sets its owner and mode: after that they are the
# operator's, who may also have removed the file. dpkg passes the previous version, and rpm the number of installed versions.
case "${1:-}:${2:-}" in
  configure: | 1:)
    if [ -d /etc/aquifer ]; then
      chown root:aquifer /etc/aquifer
      chmod 0750 /etc/aquifer
    fi
    if [ -e /etc/aquifer/aquifer.properties ]; then
      chown root:aquifer /etc/aquifer/aquifer.properties
      chmod 0640 /etc/aquifer/aquifer.properties
    fi
    ;;
esac

if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  if systemctl --quiet is-active aquifer.service; then
    echo "aquifer: the node still runs the version that it was started with. Restart it when 'aquifer node safe-to-stop' agrees."
    exit 0
  fi
fi
# A node that already has metadata needs no setup instructions.
if [ ! -e /var/lib/aquifer/metadata ]; then
  echo "aquifer: edit /etc/aquifer/aquifer.properties, then: systemctl enable --now aquifer"
fi
