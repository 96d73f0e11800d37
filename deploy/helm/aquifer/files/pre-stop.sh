#!/bin/sh
# pre-stop.sh SECONDS: the preStop hook, which delays the shutdown until the cluster can spare this node.
# Kubernetes cannot cancel a deletion, so the node shuts down after SECONDS in any case.
set -u
id=${POD_NAME##*-}
deadline=$(($(date +%s) + $1))

# Kubernetes discards the output of a hook, so messages go to the node's log.
log() { (echo "pre-stop: $*" >>/proc/1/fd/2) 2>/dev/null; }

# The only controller of a cluster is never safe to stop.
[ "$CONTROLLERS" -gt 1 ] || [ "$id" -gt 0 ] || exit 0

logged=
while true; do
  reasons=$(aquifer node safe-to-stop "$id" 2>&1)
  # Any other code means that the node can be stopped, or that it is not serving.
  [ $? -eq 3 ] || exit 0
  # Waiting protects nothing if the quorum is already lost, as when all pods are being deleted.
  aquifer node status "$id" >/dev/null 2>&1 || exit 0
  if [ "$(date +%s)" -ge "$deadline" ]; then
    log "shutting down after $1 s (safeToStopSeconds), although: $reasons"
    exit 0
  fi
  [ "$reasons" = "$logged" ] || log "waiting: $reasons"
  logged=$reasons
  sleep 2
done
