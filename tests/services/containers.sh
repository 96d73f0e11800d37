# shellcheck shell=bash disable=SC2154 # install.sh sources this file, and defines `cache` and `here`.
# The part 'containers' of install.sh: the tools that test the container image and the Helm chart.

kubernetes_packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16)
kubernetes_programs=(kube-apiserver kubectl helm etcd)

# The list of the image's packages is part of the installation, so a change to it downloads them again.
containers_version() { echo "${kubernetes_packages[*]}"; grep -E '^(programs|data)=' "$here/../../deploy/container/build"; }

has_containers() {
  local program
  for program in crun umoci skopeo ip; do command -v "$program" >/dev/null || return 1; done
  [ "$(cat "$cache/containers/complete" 2>/dev/null)" = "$(containers_version)" ]
}

install_containers() {
  local directory=$cache/containers installer program path
  install_packages --no-install-recommends crun umoci skopeo iproute2
  rm -rf "$directory"
  mkdir -p "$directory/bin"
  if installer=$(type -P micromamba || type -P mamba || type -P conda); then
    say "installing ${kubernetes_packages[*]} from conda-forge"
    "$installer" create --quiet --yes --prefix "$directory/conda" --override-channels --channel conda-forge \
      "${kubernetes_packages[@]}" >/dev/null
    # These programs are linked statically, and the tests need nothing else from the packages.
    for program in "${kubernetes_programs[@]}"; do mv "$directory/conda/bin/$program" "$directory/bin"; done
    rm -rf "$directory/conda"
  else
    for program in "${kubernetes_programs[@]}"; do
      path=$(type -P "$program") || fail "$program is missing: install micromamba, or put ${kubernetes_programs[*]} on the PATH"
      ln -s "$path" "$directory/bin"
    done
  fi
  "$here/../../deploy/container/build" --packages "$directory/packages" --download-only
  containers_version >"$directory/complete"
}
