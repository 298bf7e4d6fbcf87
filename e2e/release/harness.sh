#!/usr/bin/env bash
# The tools, the registry and the assertions of run.sh.
# shellcheck disable=SC2154 # run.sh and cache.sh set the shared variables.

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# equal ACTUAL EXPECTED
equal() {
  [ "$1" = "$2" ] || fail "line ${BASH_LINENO[0]}: expected '$2', found '$1'"
}

# contains FILE TEXT
contains() {
  grep -qF -- "$2" "$1" || fail "line ${BASH_LINENO[0]}: $1 does not contain '$2'"
}

# succeeds COMMAND…: keeps the output in $work/output.
succeeds() {
  "$@" >"$work/output" 2>&1 || fail "$*: $(cat "$work/output")"
}

# refuses MESSAGE COMMAND…
refuses() {
  if "${@:2}" >"$work/output" 2>&1; then
    fail "${*:2} succeeded"
  fi
  grep -qF -- "$1" "$work/output" || fail "${*:2}: expected '$1', found: $(cat "$work/output")"
}

prepare_tools() {
  e2e/tools/apps/build.sh
  e2e/tools/helm/build.sh
  mkdir "$work/bin"
  ln -s "$target"/apps/bin/{docker-registry,skopeo} "$target/helm/helm" "$work/bin"
  PATH=$work/bin:$PATH

  cached cyclonedx "$(python3 --version && cat e2e/release/requirements.txt)" install_validator
  validator=$entry/python/bin/python
}

install_validator() {
  python3 -m venv "$1/python"
  "$1/python/bin/pip" install --quiet --disable-pip-version-check -r e2e/release/requirements.txt
}

validate_sbom() {
  "$validator" -B e2e/release/validate_sbom.py "$@"
}

# The images of the test have the names of a real release, so they get their own storage.
isolate_podman() {
  export CONTAINERS_STORAGE_CONF=$work/storage.conf
  cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "vfs"
graphroot = "$work/storage"
runroot = "$work/run"
END
}

# Starts a registry on a free port of loopback, and sets the variables that publish to it.
start_registry() {
  cat >"$work/registry.yaml" <<END
version: 0.1
storage: { filesystem: { rootdirectory: "$work/registry" } }
http: { addr: "127.0.0.1:0" }
auth: { htpasswd: { realm: test, path: "$PWD/e2e/release/htpasswd" } }
END
  docker-registry serve "$work/registry.yaml" >"$work/registry.log" 2>&1 &
  registry_pid=$!

  local address deadline=$((SECONDS + 120))
  until address=$(grep -soP 'listening on \K[0-9.:]+' "$work/registry.log"); do
    if ! kill -0 "$registry_pid" || ((SECONDS > deadline)); then
      fail "the registry did not start: $(cat "$work/registry.log")"
    fi
    sleep 0.1
  done
  export REGISTRY=$address/team REGISTRY_PLAIN_HTTP=1 REGISTRY_USER=publisher REGISTRY_PASSWORD=test-password
}

# build_stand_in ARCH VERSION FILE
build_stand_in() {
  GOARCH=$1 go_lean build -ldflags "-w -X main.version=$2" -o "$3" e2e/release/stand_in.go
}

# needs_symbols_file PROGRAM RELEASE_FILE FUNCTION: gdb finds the function only with the file next to the program.
needs_symbols_file() {
  local lookup=(gdb --batch --nx -ex "info address $3" "$1")
  refuses 'No symbol' "${lookup[@]}"

  gunzip <"$2" >"$1.debug"
  succeeds "${lookup[@]}"
  contains "$work/output" "Symbol \"$3\" is"
}

# version_in SBOM COMPONENT
version_in() {
  jq -r --arg name "$2" '.components[] | select(.name == $name).version' "$1"
}

cleanup() {
  if [ -n "${registry_pid:-}" ]; then
    kill "$registry_pid" || true
    wait
  fi
  rm -rf "$work"
}
