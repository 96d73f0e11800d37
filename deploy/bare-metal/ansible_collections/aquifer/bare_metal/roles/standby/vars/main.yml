---
standby_config: "--config={{ aquifer_config_file }}"
# A selection that the inventory omits returns to its default.
standby_settings: >-
  {{ ['--standby',
      '--topics=' ~ aquifer_link.topics | default(['*']) | aquifer.bare_metal.property_value,
      '--exclude-topics=' ~ aquifer_link.exclude_topics | default([]) | aquifer.bare_metal.property_value,
      '--groups=' ~ aquifer_link.groups | default(['*']) | aquifer.bare_metal.property_value,
      '--exclude-groups=' ~ aquifer_link.exclude_groups | default([]) | aquifer.bare_metal.property_value]
     + (['--rate=' ~ aquifer_link.rate] if 'rate' in aquifer_link else []) }}
standby_is_confirmed: "{{ aquifer_confirm_switch | default(false) | bool and not ansible_check_mode }}"
