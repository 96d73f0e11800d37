---
# The hosts among which live_node.yml chooses.
survey_candidates: "{{ groups['aquifer'] }}"
