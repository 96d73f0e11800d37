# An RPM package without files. It registers what RHEL 8 provides, because Debian's packages are not in the RPM database.
name: base-system
version: "8.10"
arch: all
provides: ["glibc = 2.28", libgcc, systemd, shadow-utils]
