---
# What to install: "everything", "binary" or "nothing".
install_scope: everything
# Whether a node is restarted although its settings are unchanged.
install_restart: false
# Replaces entries of aquifer_rollout.
install_rollout: {}
