# shellcheck shell=bash
# Selects the toolchains in the tests' cache, and keeps their downloads there. The user's mirror settings still apply.

cache=$(realpath -ms "${AQUIFER_TEST_CACHE:-$HOME/.cache/aquifer-tests}")
downloads=$cache/downloads
export AQUIFER_TEST_CACHE=$cache PATH=$cache/tools/bin:$PATH:/usr/sbin:/sbin

export XDG_CACHE_HOME=$downloads CONDA_PKGS_DIRS=$downloads/conda CONDA_REGISTER_ENVS=false
export PIP_CACHE_DIR=$downloads/pip npm_config_cache=$downloads/npm
export JAVA_HOME=$cache/conda/java/lib/jvm
export GOROOT=$cache/conda/go/go GOPATH=$downloads/go GOMODCACHE=$downloads/go/pkg/mod GOCACHE=$downloads/go-build
export GOTOOLCHAIN=local GOWORK=off CGO_ENABLED=0
# The Go programs do little work, so they are compiled quickly: without inlining or debug information.
# Without -modcacherw, an ordinary user could not delete the cache with `rm -r`.
export GOFLAGS="-modcacherw -buildvcs=false '-gcflags=all=-l -dwarf=false' '-ldflags=-s -w'" GOGC=400

maven() {
  # The JVM is short-lived, so optimizing its code costs more than it saves.
  local jvm="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC" settings=() store
  # A mirror may be configured for the whole host, and may have a certificate that only the host's Java trusts.
  [ ! -f /etc/maven/settings.xml ] || settings=(--global-settings /etc/maven/settings.xml)
  for store in /etc/ssl/certs/java/cacerts /etc/pki/java/cacerts; do
    [ ! -f "$store" ] || jvm+=" -Djavax.net.ssl.trustStore=$store"
  done
  MAVEN_OPTS="$jvm ${MAVEN_OPTS:-}" mvn -q -B "${settings[@]}" -Dmaven.repo.local="$downloads/maven" "$@"
}

# pip_install VENV ARGUMENT ...: creates the virtual environment if necessary. All environments share one pip.
pip_install() {
  [ -x "$1/bin/python" ] || "$cache/conda/cpython/bin/python3.11" -m venv --clear --without-pip "$1"
  python3.11 -m pip --python "$1/bin/python" install -q --disable-pip-version-check "${@:2}"
}

# npm_install DIRECTORY ARGUMENT ...
npm_install() { npm install --loglevel=error --no-audit --no-fund --no-update-notifier --prefix "$@" >/dev/null; }
