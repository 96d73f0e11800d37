# The contents of the .deb and the .rpm; ./build fills in the variables. nfpm.goreleaser.com describes the format.
name: aquifer
version: ${AQUIFER_VERSION}
arch: ${AQUIFER_ARCH}
section: net
maintainer: The Aquifer authors
description: |
  Kafka for private datacenters.
  A broker for all Kafka clients that keeps its records in the object store that a site runs.
license: Apache-2.0

contents:
  - src: ${AQUIFER_STAGE}/aquifer
    expand: true
    dst: /usr/bin/aquifer
    file_info: {mode: 0755}
  - src: ${AQUIFER_STAGE}/aquifer.service
    expand: true
    dst: /usr/lib/systemd/system/aquifer.service
    file_info: {mode: 0644}
  - src: ../aquifer.properties
    dst: /etc/aquifer/aquifer.properties
    type: config|noreplace
    file_info: {mode: 0644}
  - src: ../../../LICENSE
    dst: /usr/share/doc/aquifer/copyright
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/sbom.json
    expand: true
    dst: /usr/share/doc/aquifer/sbom.json
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/manual
    expand: true
    dst: /usr/share/doc/aquifer/manual
    type: tree

  # Ansible searches this directory by default.
  - src: ${AQUIFER_STAGE}/ansible_collections/aquifer
    expand: true
    dst: /usr/share/ansible/collections/ansible_collections/aquifer
    type: tree
  # The examples are not in /usr/share/doc, which minimal systems exclude.
  - dst: /usr/share/aquifer
    type: dir
  - src: ${AQUIFER_STAGE}/ansible
    expand: true
    dst: /usr/share/aquifer/ansible
    type: tree

  - src: ${AQUIFER_STAGE}/man/*.1.gz
    expand: true
    dst: /usr/share/man/man1/
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/man/*.5.gz
    expand: true
    dst: /usr/share/man/man5/
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/completion/bash
    expand: true
    dst: /usr/share/bash-completion/completions/aquifer
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/completion/zsh
    expand: true
    dst: /usr/share/zsh/vendor-completions/_aquifer
    packager: deb
    file_info: {mode: 0644}
  - src: ${AQUIFER_STAGE}/completion/zsh
    expand: true
    dst: /usr/share/zsh/site-functions/_aquifer
    packager: rpm
    file_info: {mode: 0644}

scripts:
  postinstall: scripts/installed.sh
  preremove: scripts/remove.sh
  postremove: scripts/removed.sh

overrides:
  deb:
    depends: ["libc6 (>= ${AQUIFER_GLIBC})", "libgcc-s1 | libgcc1", systemd, passwd]
  rpm:
    depends: ["glibc >= ${AQUIFER_GLIBC}", libgcc, systemd, shadow-utils]
