#!/bin/sh
# Runs before a removal and, with other arguments, before an upgrade. Only a removal stops the node.
set -e

case "${1:-}" in
  remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now aquifer.service ;;
esac
