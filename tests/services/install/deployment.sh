# shellcheck shell=bash disable=SC2154 # install.sh sources this file.
# The tools that test the Ansible collection, the packages, the container image and the Helm chart.

ansible_core_version=2.19.14
# The release in Debian 12. It needs Python 3.9 to 3.11, which the component cpython provides on every host.
oldest_ansible_version=2.14.18
ansible_lint_version=26.10.1
nfpm_version=v2.43.0
kubernetes_packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16)

has_newest_ansible() { venv_exists ansible "$ansible_core_version-$ansible_lint_version"; }
has_ansible() { has_newest_ansible && venv_exists oldest-ansible "$oldest_ansible_version"; }
install_ansible() {
  has_newest_ansible || create_venv ansible "$ansible_core_version-$ansible_lint_version" \
    "ansible-core==$ansible_core_version" "ansible-lint==$ansible_lint_version"
  create_venv oldest-ansible "$oldest_ansible_version" "ansible-core==$oldest_ansible_version"
}

has_nfpm() { [ -x "$cache/nfpm/nfpm-$nfpm_version" ]; }
install_nfpm() {
  GOBIN="$cache/nfpm" go install "github.com/goreleaser/nfpm/v2/cmd/nfpm@$nfpm_version"
  ln -f "$cache/nfpm/nfpm" "$cache/nfpm/nfpm-$nfpm_version"
}

# The root has the Debian release of this host, so that programs that were built here run in it.
has_hosts() { [ -f "$cache/hosts/complete" ]; }
install_hosts() {
  local suite mirror directory=$cache/hosts
  update_package_lists
  # shellcheck source=/dev/null
  suite=$(. /etc/os-release && [ "$ID" = debian ] && echo "$VERSION_CODENAME" || echo bookworm)
  # shellcheck disable=SC2016 # apt-get expands it.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' "Codename: $suite" | head -n 1)
  "${root[@]}" rm -rf "$directory"
  mkdir -p "$directory"
  say "making a root of Debian $suite; this takes a minute or two, once"
  "${root[@]}" debootstrap --variant=minbase \
    --include=systemd,systemd-sysv,dbus,openssh-server,python3,iproute2,procps \
    "$suite" "$directory/root" ${mirror:+"$mirror"} >"$directory/log" || fail "debootstrap failed, see $directory/log"
  "${root[@]}" rm -rf "$directory/root/var/cache/apt" "$directory/root/usr/sbin/policy-rc.d"
  touch "$directory/complete"
}

has_rpmhosts() { [ -f "$cache/rpmhosts/complete" ]; }
install_rpmhosts() {
  local directory=$cache/rpmhosts
  say "adding rpm, dnf and firewalld to a copy of the Debian root"
  "${root[@]}" rm -rf "$directory"
  mkdir -p "$directory"
  update_package_lists
  "${root[@]}" "$here/../deploy/scripts/rpm-root" "$cache/hosts/root" "$directory/root" >"$directory/log" 2>&1 \
    || fail "the packages could not be installed, see $directory/log"
  touch "$directory/complete"
}

# The list of the image's packages is part of the installation, so a change to it downloads them again.
containers_version() { echo "${kubernetes_packages[*]}"; grep -E '^(programs|data)=' "$here/../../deploy/container/build"; }
has_containers() { [ "$(cat "$cache/containers/complete" 2>/dev/null)" = "$(containers_version)" ]; }
install_containers() {
  local directory=$cache/containers
  rm -rf "$directory"
  mkdir -p "$directory/bin"
  conda_create "$scratch/conda" "${kubernetes_packages[@]}"
  # These programs are linked statically, and the tests need nothing else from the packages.
  mv "$scratch"/conda/bin/{kube-apiserver,kubectl,helm,etcd} "$directory/bin"
  update_package_lists
  "$here/../../deploy/container/build" --packages "$directory/packages" --download-only
  containers_version >"$directory/complete"
}
