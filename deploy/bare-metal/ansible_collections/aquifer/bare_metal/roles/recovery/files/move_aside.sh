#!/bin/sh
# move_aside.sh DIR KEPT...
# Moves the contents of DIR into the new directory DIR.old-TIME, and prints its name. DIR itself stays, because it may be a
# mount point. Entries that are or contain one of the KEPT directories stay too.
set -eu

dir=${1%/}
shift
aside=$dir.old-$(date -u +%Y%m%dT%H%M%SZ)

for entry in "$dir"/* "$dir"/.[!.]*; do
  if [ ! -e "$entry" ] || [ "$entry" = "$dir/lost+found" ]; then
    continue
  fi
  for kept in "$@"; do
    case $kept/ in "$entry"/*) continue 2 ;; esac
  done
  if [ ! -d "$aside" ]; then
    mkdir -m 0700 "$aside"
    echo "moved to $aside"
  fi
  mv "$entry" "$aside/"
done
sync -f "$(dirname "$dir")"
