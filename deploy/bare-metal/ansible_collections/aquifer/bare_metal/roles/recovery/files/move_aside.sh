#!/bin/sh
# move_aside.sh DIR WAL_DIR KEPT...
# Moves the contents of DIR into the new directory DIR.old-TIME, and prints its name. DIR itself stays, because it may be a
# mount point, and so do the mount points in it. Entries that are or contain one of the KEPT directories stay too. The disk cache
# in WAL_DIR is emptied.
set -eu

dir=${1%/}
cache=${2%/}/cache
shift 2
aside=$dir.old-$(date -u +%Y%m%dT%H%M%SZ)

for entry in "$dir"/* "$dir"/.[!.]*; do
  if [ ! -e "$entry" ] || [ "$entry" = "$dir/lost+found" ]; then
    continue
  fi
  for kept in "$@"; do
    case $kept/ in "$entry"/*) continue 2 ;; esac
  done
  # The cache can fill most of a drive. Moving it would keep that space in use, or copy it to a smaller file system.
  if [ "$entry" = "$cache" ]; then
    find -H "$cache" -mindepth 1 -maxdepth 1 -type f -delete
  fi
  if [ ! -d "$aside" ]; then
    mkdir -m 0700 "$aside"
    echo "moved to $aside"
  fi
  if mountpoint -q "$entry"; then
    mkdir "$aside/${entry##*/}"
    find "$entry" -mindepth 1 -maxdepth 1 ! -name lost+found -exec mv -t "$aside/${entry##*/}" {} +
    sync -f "$entry"
  else
    mv "$entry" "$aside/"
  fi
done
sync -f "$(dirname "$dir")"
