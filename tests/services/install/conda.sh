# shellcheck shell=bash disable=SC2154 # install.sh sources this file.
# The toolchains and programs from conda-forge.

nextest_version=0.9.132
deny_version=0.19.0
minio_version=2025.01.20.14.49.07
mc_version=2025.08.13.08.35.41
garage_version=2.2.0
seaweedfs_version=4.18
micromamba_version=2.9.0
rattler_version=0.28.0

# Each of these components is an environment in $cache/conda.
declare -A environments=(
  [go]="go-nocgo=1.26.3"
  # The JDK's other dependencies are only for graphics and sound.
  [java]="--no-deps openjdk=17.0.18 maven=3.9.16 libgcc libstdcxx libzlib=1"
  [node]="nodejs=20.20.2"
  # confluent-kafka 2.0.2 and kafka-python 2.0.2 do not support Python 3.12.
  [cpython]="python=3.11.17 pip"
  [gssapi]="python=3.11.17 python-gssapi=1.11.1"
  [pkg-config]="pkg-config=0.29.2"
  [openssl]="openssl=3.0.20"
)
# Only these programs are linked into $cache/tools/bin, because others would hide programs of the host.
declare -A linked=(
  [go]="go gofmt"
  [java]="java javac keytool mvn"
  [node]="node npm"
  [cpython]="python3 python3.11"
  # The program without the suffix is a wrapper for conda's own builds.
  [pkg-config]="pkg-config.bin"
  [openssl]="openssl"
)

needs_conda() { [[ " ${!environments[*]} nextest deny minio mc garage seaweedfs glibc containers " == *" $1 "* ]]; }
conda_client() { type -P micromamba || type -P mamba || type -P conda; }
has_module() { python3 -c "import $1" 2>/dev/null; }
can_get_conda() { conda_client >/dev/null || has_module pip || has_module ensurepip || has_apt; }

# A host without a conda client gets micromamba through py-rattler, the conda project's library on PyPI.
provide_conda() {
  ! conda_client >/dev/null || return 0
  local python=python3 pip=(-m pip)
  say "installing micromamba $micromamba_version from conda-forge"
  if has_module pip; then
    :
  elif has_module ensurepip; then
    python3 -m venv "$scratch/venv"
    python=$scratch/venv/bin/python
  else
    unpack_packages python3-pip-whl
    pip=("$(echo "$scratch"/usr/share/python-wheels/pip-*.whl)/pip")
  fi
  PIP_ROOT_USER_ACTION=ignore PIP_REQUIRE_VIRTUALENV=false "$python" "${pip[@]}" install -q \
    --disable-pip-version-check --only-binary :all: --target "$scratch/rattler" "py-rattler==$rattler_version"
  PYTHONPATH=$scratch/rattler "$python" "$here/install/bootstrap.py" "micromamba==$micromamba_version" "$scratch/micromamba"
  mv "$scratch/micromamba/bin/micromamba" "$cache/tools/bin"
}

# conda_create PREFIX ARGUMENT ...
conda_create() {
  rm -rf "$1"
  "$(conda_client)" create --quiet --yes --override-channels --channel conda-forge --prefix "$@" >/dev/null
}

environment_version() { echo "${environments[$1]} ${linked[$1]:-}"; }
environment_exists() { [ "$(cat "$cache/conda/$1/complete" 2>/dev/null)" = "$(environment_version "$1")" ]; }
create_environment() {
  local prefix=$cache/conda/$1 arguments program
  read -ra arguments <<<"${environments[$1]}"
  conda_create "$prefix" "${arguments[@]}"
  for program in ${linked[$1]:-}; do ln -sf "$prefix/bin/$program" "$cache/tools/bin/${program%.bin}"; done
  environment_version "$1" >"$prefix/complete"
}

# extract_program PACKAGE VERSION FILE: takes the program with the name of FILE out of a package.
extract_program() {
  conda_create "$scratch/conda" --no-deps "$1=$2"
  install -D "$scratch/conda/bin/$(basename "$3")" "$3"
  ln -f "$3" "$3-$2"
}

has_nextest() { [ -x "$cache/tools/bin/cargo-nextest-$nextest_version" ]; }
install_nextest() { extract_program cargo-nextest "$nextest_version" "$cache/tools/bin/cargo-nextest"; }

has_deny() { [ -x "$cache/tools/bin/cargo-deny-$deny_version" ]; }
install_deny() { extract_program cargo-deny "$deny_version" "$cache/tools/bin/cargo-deny"; }

has_minio() { [ -x "$cache/minio/minio-$minio_version" ]; }
install_minio() { extract_program minio-server "$minio_version" "$cache/minio/minio"; }

has_mc() { [ -x "$cache/minio/mc-$mc_version" ]; }
install_mc() { extract_program minio-client "$mc_version" "$cache/minio/mc"; }

has_garage() { [ -x "$cache/tools/bin/garage-$garage_version" ]; }
install_garage() { extract_program garage "$garage_version" "$cache/tools/bin/garage"; }

has_seaweedfs() { [ -x "$cache/tools/bin/weed-$seaweedfs_version" ]; }
install_seaweedfs() { extract_program seaweedfs "$seaweedfs_version" "$cache/tools/bin/weed"; }

has_glibc() { [ -f "$cache/glibc/complete" ]; }
install_glibc() { "$here/../../deploy/bare-metal/packages/sysroot" "$cache/glibc" >/dev/null; }
