# shellcheck shell=bash disable=SC2154 # install.sh sources this file.
# The programs that come from the distribution's packages.

# For each component, words of the form FILE:PACKAGE. FILE is a program on the PATH, or a pattern of absolute paths.
# PACKAGE is the Debian package that is installed if the file is missing.
declare -A host_files=(
  [system]="ip:iproute2 mkfs.ext4:e2fsprogs kill:procps losetup:mount script:bsdutils setpriv:util-linux"
  [kcat]="kcat:kcat"
  [kerberos]="krb5kdc:krb5-kdc kadmin.local:krb5-admin-server kinit:krb5-user
    /usr/lib*/*/sasl2/libgssapiv2.so:libsasl2-modules-gssapi-mit"
  [slapd]="slapd:slapd ldapmodify:ldap-utils"
  [samba]="samba:samba-ad-dc samba-tool:samba-ad-dc /usr/share/samba/setup:samba-ad-provision"
  [ceph]="ceph-mon:ceph-mon ceph-osd:ceph-osd radosgw:radosgw curl:curl"
  [proxies]="nginx:nginx haproxy:haproxy"
  [faketime]="/usr/lib*/*/faketime/libfaketime.so.1:libfaketime"
  [uml]="linux.uml:user-mode-linux dmsetup:dmsetup insmod:kmod"
  [browser]="chromium:chromium"
  [nfpm]="bsdtar:libarchive-tools"
  [hosts]="apt-get:apt systemd-nspawn:systemd-container debootstrap:debootstrap ssh:openssh-client"
  [containers]="apt-get:apt crun:crun umoci:umoci skopeo:skopeo"
)
[ "$(uname -m)" = x86_64 ] || host_files[uml]=

root=()
[ "$(id -u)" = 0 ] || root=(sudo)

has_apt() { command -v apt-get >/dev/null; }

on_host() {
  case $1 in
    # Only Debian has a directory for the architecture, and libraries are not always in a subdirectory.
    /*) compgen -G "$1" || compgen -G "${1/\/\*\///}" || compgen -G "/usr/lib64/${1##*/}" ;;
    *) type -P "$1" ;;
  esac >/dev/null
}

# absent_files COMPONENT: prints a line with the name and the package of each file that the host lacks.
absent_files() {
  local entry file
  for entry in ${host_files[$1]:-}; do
    file=${entry%:*}
    on_host "$file" || echo "${file##*/} ${entry#*:}"
  done
}

has_package_lists() { compgen -G '/var/lib/apt/lists/*_Packages*' >/dev/null; }

# A virtual package does not count: Ubuntu's `chromium` would install the snap daemon.
# Before the first `apt-get update`, every package may exist.
can_get_package() {
  has_apt || return
  has_package_lists || return 0
  [ -v offered_packages ] || offered_packages=$(apt-cache pkgnames)
  grep -qxF "$1" <<<"$offered_packages"
}

# At most once in an hour.
update_package_lists() {
  [ -z "$(find "$cache/package-lists" -mmin -60 2>/dev/null)" ] || ! has_package_lists || return 0
  "${root[@]}" apt-get update -qq
  touch "$cache/package-lists"
}

# provide_host_files COMPONENT
provide_host_files() {
  local packages package program
  mapfile -t packages < <(absent_files "$1" | cut -d ' ' -f 2)
  [ ${#packages[@]} -gt 0 ] || return 0
  update_package_lists
  for package in "${packages[@]}"; do
    can_get_package "$package" || fail "install the equivalent of Debian's ${packages[*]}, then run this again"
  done
  say "installing ${packages[*]} from the distribution's packages"
  mkdir "$scratch/no-daemons"
  for program in deb-systemd-helper deb-systemd-invoke invoke-rc.d service systemctl update-rc.d; do
    install "$here/install/no-daemons" "$scratch/no-daemons/$program"
  done
  # In its own session, dpkg does not receive Ctrl-C, and leaves no package half installed.
  "${root[@]}" env -u XDG_CACHE_HOME DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 setsid --wait \
    apt-get install -y -qq --no-install-recommends --no-remove -o DPkg::Lock::Timeout=300 \
    -o "DPkg::Path=$scratch/no-daemons:/usr/sbin:/usr/bin:/sbin:/bin" "${packages[@]}" >/dev/null
}

# unpack_packages PACKAGE ...: unpacks those that the distribution has into $scratch. It does not need root.
unpack_packages() {
  local package options=(-o "Dir::State::lists=$downloads/apt/lists" -o "Dir::Cache=$downloads/apt")
  options+=(-o "APT::Sandbox::User=$(id -un)")
  mkdir -p "$downloads/apt/lists/partial"
  apt-get update -qq "${options[@]}"
  for package in "$@"; do
    apt-cache "${options[@]}" pkgnames "$package" | grep -xF "$package" >/dev/null || continue
    (cd "$scratch" && apt-get download -qq "${options[@]}" "$package" && dpkg-deb -x "$package"_*.deb .)
  done
}

has_prometheus() { [ -x "$cache/prometheus/prometheus" ]; }
can_get_prometheus() { has_apt || { on_host prometheus && on_host promtool; }; }
install_prometheus() {
  local program path
  # Only newer distributions have a separate package for promtool.
  ! has_apt || unpack_packages prometheus promtool
  for program in promtool prometheus; do
    path=$(PATH=$scratch/usr/bin:$PATH type -P "$program") || fail "put $program on the PATH, then run this again"
    install -D "$path" "$cache/prometheus/$program"
  done
}
