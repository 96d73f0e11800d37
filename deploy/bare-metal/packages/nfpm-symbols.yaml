# The package of debug symbols; ./build fills in the variables.
name: aquifer-symbols
version: ${AQUIFER_VERSION}
arch: ${AQUIFER_ARCH}
section: debug
maintainer: The Aquifer authors
description: |
  Debug symbols for Aquifer.
  They add function names and line numbers to backtraces, profiles and core dumps.
license: Apache-2.0

# The package does not depend on aquifer, so that it never blocks an upgrade.
contents:
  # Debuggers find the file by the build id, and so never use it for another binary.
  - src: ${AQUIFER_STAGE}/aquifer.debug
    expand: true
    dst: /usr/lib/debug/.build-id/${AQUIFER_BUILD_ID}.debug
    file_info: {mode: 0644}
