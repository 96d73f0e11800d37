---
# The nodes that must each be safe to stop. If all of them are, no health condition forbids the next restart.
gate_nodes: "{{ aquifer_node_ids }}"
# The hosts whose nodes must be ready.
gate_hosts: "{{ groups['aquifer'] }}"
