---
access_follows_primary: "{{ aquifer_is_standby and survey_link.settings.copies_access }}"
access_wanted:
  users: "{{ aquifer_users + ([{'name': aquifer_link.user, 'password': aquifer_link.password}] if aquifer_other_site else []) }}"
  acls: "{{ aquifer_acls + (access_link_acls if aquifer_other_site else []) }}"
# See docs/operate/standby.md#creating-a-standby.
access_link_acls:
  - { principal: "User:{{ aquifer_link.user }}", operations: [Read, DescribeConfigs], topic: "*" }
  - { principal: "User:{{ aquifer_link.user }}", operations: [Describe, DescribeConfigs], group: "*" }
  - { principal: "User:{{ aquifer_link.user }}", operations: [Describe, DescribeConfigs, Alter], cluster: true }
