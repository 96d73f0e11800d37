#!/bin/sh
# Runs before a removal and, with other arguments, before an upgrade. Only a removal stops the node.
set -e

case "${1:-}" in
  remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now aquifer.service ;;
esac

# If root has run a playbook, Python has cached the plugins, and these files would keep the collection's directories.
rm -rf /usr/share/ansible/collections/ansible_collections/aquifer/bare_metal/plugins/*/__pycache__
