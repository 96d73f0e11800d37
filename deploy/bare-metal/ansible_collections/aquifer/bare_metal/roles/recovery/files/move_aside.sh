#!/bin/sh
# move_aside.sh DIR WAL_DIR KEPT...
# Moves the contents of DIR into the new directory DIR.old-TIME, and prints its name. DIR itself stays, because it may be a
# mount point. Entries that are or contain one of the KEPT directories stay too. The contents of a mount point in DIR move into
# its new subdirectory old-TIME, because another file system may lack the space. The disk cache in WAL_DIR is emptied.
set -eu

dir=${1%/}
cache=${2%/}/cache
shift 2
old=old-$(date -u +%Y%m%dT%H%M%SZ)
aside=$dir.$old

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
  if mountpoint -q "$entry"; then
    if [ "$entry" != "$cache" ]; then
      mkdir -m 0700 "$entry/$old"
      find "$entry" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'old-*' -exec mv -t "$entry/$old" {} +
      echo "moved to $entry/$old"
    fi
    sync -f "$entry"
    continue
  fi
  if [ ! -d "$aside" ]; then
    mkdir -m 0700 "$aside"
    echo "moved to $aside"
  fi
  mv "$entry" "$aside/"
done
sync -f "$(dirname "$dir")"
