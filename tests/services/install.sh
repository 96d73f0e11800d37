#!/usr/bin/env bash
# Installs the real programs that the tests run against, and their toolchains, into one cache.
# shellcheck source=/dev/null disable=SC2154 # The files in install/ define the variables.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
for file in environment conda distribution libraries deployment; do . "$here/install/$file.sh"; done

released=(26b5416 e404473 cb0ca156 9a409390 64b62f0c)
defaults=(nextest deny glibc openssl system minio mc hdfs kms kafka streams applications python clients matrix linters
  pyiceberg librdkafka kcat kerberos slapd samba logins prometheus faketime uml ansible hosts rpmhosts containers nfpm browser)

# The components that are installed before a component.
declare -A dependencies=(
  [python]=cpython [clients]=cpython [ansible]=cpython [librdkafka]="python pkg-config"
  [matrix]="cpython go java node" [linters]="cpython go java node" [logins]="clients gssapi go node"
  [pyiceberg]=cpython [spark]="cpython java" [kms]=hdfs [browser]=node [nfpm]=go [uml]=system [samba]=system
  [hosts]=system [rpmhosts]=hosts [containers]="system openssl"
  [released]="${released[*]/#/released-}"
)
for component in "${!jars[@]}"; do dependencies[$component]+=" java"; done

usage() {
  cat <<USAGE
usage: install.sh [--check | --prerequisites] [COMPONENT ...]

Installs the services and clients that Aquifer's tests use, with the components that they depend on. Without a
COMPONENT, all except 'kafka2', 'kafka3', 'flink', 'spark', 'iceberg-sink', 'released', 'ceph', 'garage', 'seaweedfs' and
'proxies' are installed. Components that are already installed are not changed. The exit status is 1 if a component failed.

  --check          install nothing; report the missing components, and fail if there are any
  --prerequisites  install nothing; print a line for each thing that the installation needs and this host lacks
  --help           print this text

These components go to \$AQUIFER_TEST_CACHE, now $cache
To use their programs, put its directory tools/bin first on the PATH.

  go, java, node, cpython, pkg-config, openssl
                Go, JDK 17 with Maven, Node.js with npm, Python 3.11, pkg-config and OpenSSL, from conda-forge
  nextest       cargo-nextest $nextest_version
  deny          cargo-deny $deny_version
  glibc         glibc 2.28, against which the binary under test is linked
  minio         MinIO $minio_version, a real S3 store
  mc            MinIO's client $mc_version, which creates users and policies
  garage        Garage $garage_version, an S3 store
  seaweedfs     SeaweedFS $seaweedfs_version, an S3 store
  hdfs          Apache Hadoop ${jars[hdfs]}, NameNode and DataNode
  kms           Hadoop's key management server, for HDFS encryption zones
  kafka         Apache Kafka ${jars[kafka]}, broker and tools
  kafka2        Apache Kafka ${jars[kafka2]} with ZooKeeper, as the source of a link
  kafka3        Apache Kafka ${jars[kafka3]}, as the source of a link, and for the protocol versions that Kafka 4 removed
  flink         Apache Flink ${jars[flink]} with its Kafka connector, for a job that moves through a link
  streams       Kafka Streams ${jars[streams]}
  applications  Kafka Connect and MirrorMaker ${jars[applications]}
  python        a virtual environment with confluent-kafka $confluent_kafka_version
  librdkafka    the librdkafka inside confluent-kafka, which aquifer-bench links
  clients       a virtual environment with kafka-python $kafka_python_version and aiokafka $aiokafka_version
  pyiceberg     a virtual environment with PyIceberg $pyiceberg_version
  spark         Spark $spark_version with Iceberg $iceberg_version
  iceberg-sink  Iceberg's sink $iceberg_version for Kafka Connect, for the benchmark of tables
  matrix        the client releases in tests/compat/matrix/clients.txt
  logins        clients that log in: franz-go, kafkajs $kafkajs_version, and kafka-python with the component 'gssapi'
  linters       ruff, mypy, shellcheck, prettier, TypeScript and google-java-format, for tests/lint-scripts
  prometheus    Prometheus and promtool, unpacked from the distribution's package
  ansible       a virtual environment with ansible-core $ansible_core_version and ansible-lint, and one with $oldest_ansible_version
  released      the aquifer binaries of the commits ${released[*]}, for the rolling upgrade
  released-COMMIT
                one of these binaries

These components also use programs of the host. Missing programs are installed with apt-get, which needs root or sudo.
Their services are neither started nor enabled. Without apt-get, install the programs that --prerequisites names.

  system        ip, mkfs.ext4, kill, losetup, script and setpriv
  kcat          kcat
  kerberos      MIT Kerberos with its KDC, and the GSSAPI module of Cyrus SASL
  slapd         OpenLDAP's server and tools
  samba         Samba's Active Directory domain controller
  ceph          Ceph's monitor, OSD and S3 gateway
  proxies       nginx and HAProxy, in front of an S3 store
  faketime      libfaketime, for clocks that jump
  uml           User Mode Linux with dmsetup and kmod, for power cuts; x86-64 only
  browser       Chromium, playwright-core $playwright_version and axe-core $axe_version
  nfpm          nfpm, which builds the packages, and bsdtar, which opens them
  hosts         a Debian root, systemd-nspawn and ssh
  rpmhosts      a copy of that root with rpm, dnf and firewalld
  containers    crun, umoci, skopeo, Helm, kubectl, kube-apiserver and etcd
USAGE
}

say() { printf 'install.sh: %s\n' "$*"; }
fail() { say "$*" >&2; exit 1; }

# Prints how the component's files in the cache are made, and nothing for an unknown component.
kind() {
  if [ -n "${environments[$1]:-}" ]; then echo environment
  elif [ -n "${jars[$1]:-}" ]; then echo jars
  elif [[ " ${dependencies[released]} " == *" $1 "* ]]; then echo release
  elif declare -F "install_$1" >/dev/null; then echo function
  elif [ -n "${host_files[$1]+set}${dependencies[$1]:-}" ]; then echo none
  fi
}

is_cached() {
  case $(kind "$1") in
    environment) environment_exists "$1" ;;
    jars) jars_exist "$1" ;;
    release) [ -x "$cache/released/${1#released-}/aquifer" ] ;;
    function) "has_$1" ;;
  esac
}

is_installed() { is_cached "$1" && [ -z "$(absent_files "$1")" ]; }

# Adds a component to `selected`, after its dependencies.
select_component() {
  local dependency
  for dependency in ${dependencies[$1]:-}; do select_component "$dependency"; done
  [[ " ${selected[*]} " == *" $1 "* ]] || selected+=("$1")
}

# Prints what the user must provide before the component can be installed.
prerequisites() {
  local file package as_root=
  while read -r file package; do
    if can_get_package "$package"; then as_root=1; else echo "$file (Debian: $package)"; fi
  done < <(absent_files "$1")
  if ! is_cached "$1"; then
    ! needs_conda "$1" || can_get_conda || echo "micromamba, mamba, conda, or Python's pip to install micromamba"
    case $1 in
      hosts | rpmhosts | containers) as_root=1 ;;
      prometheus) can_get_prometheus || echo "prometheus and promtool (Debian: prometheus)" ;;
      released-*)
        git -C "$here" cat-file -e "${1#released-}^{commit}" 2>/dev/null \
          || echo "a Git clone with the full history: git fetch --unshallow" ;;
    esac
  fi
  # Under tests/run, sudo has no terminal on which it could ask for a password.
  [ -z "$as_root" ] || [ "$(id -u)" = 0 ] || { [ "$mode" = install ] && on_host sudo; } \
    || setsid --wait sudo -n true 2>/dev/null || echo "root or sudo, to run: tests/services/install.sh $1"
}

# It runs in a subshell, whose exit releases the lock.
provide() {
  local lock=tools dependency
  for dependency in ${dependencies[$1]:-}; do is_installed "$dependency" || fail "$1 needs $dependency"; done
  # The build of a release takes minutes, and shares no file with the other components.
  [ "$(kind "$1")" != release ] || lock=released
  mkdir -p "$cache/tools/bin"
  exec {descriptor}>"$cache/$lock.lock"
  flock "$descriptor"
  scratch=$(mktemp -d "$cache/scratch.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  provide_host_files "$1"
  ! is_cached "$1" || return 0
  ! needs_conda "$1" || provide_conda
  case $(kind "$1") in
    environment) create_environment "$1" ;;
    jars) fetch_jars "$1" ;;
    release) "$here/build-released" "${1#released-}" "$cache/released/${1#released-}/aquifer" ;;
    function) "install_$1" ;;
  esac
}

mode=install
selected=()
for argument in "$@"; do
  case $argument in
    --help | -h) usage; exit 0 ;;
    --check | --prerequisites) mode=${argument#--} ;;
    *)
      [[ -n $argument && -n $(kind "$argument") ]] || fail "unknown component or option '$argument'; --help lists them"
      select_component "$argument" ;;
  esac
done
[ ${#selected[@]} -gt 0 ] || for component in "${defaults[@]}"; do select_component "$component"; done

if [ "$mode" != check ]; then
  lacking=$(for component in "${selected[@]}"; do prerequisites "$component"; done | sort -u)
  if [ "$mode" = prerequisites ]; then
    [ -z "$lacking" ] || echo "$lacking"
    exit 0
  fi
  [ -z "$lacking" ] || fail "these prerequisites are missing:"$'\n'"$lacking"
fi

incomplete=0
for component in "${selected[@]}"; do
  if [ "$component" = released ]; then
    continue
  elif is_installed "$component"; then
    say "$component: installed"
  elif [ "$mode" = check ]; then
    say "$component: missing"
    incomplete=1
  else
    say "$component: installing"
    # The subshell stops at the component's first error, and the other components are still installed.
    # It must not be called from `if` or `||`, where bash ignores `set -e`.
    started=$SECONDS
    set +e
    (set -e; provide "$component")
    status=$?
    set -e
    if [ "$status" -eq 0 ] && is_installed "$component"; then
      say "$component: installed in $((SECONDS - started)) s"
    else
      say "$component: the installation failed" >&2
      incomplete=1
    fi
  fi
done
exit "$incomplete"
