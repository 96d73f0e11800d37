---
dependencies:
  - role: aquifer.bare_metal.aquifer
