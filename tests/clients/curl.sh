#!/usr/bin/env bash
# curl as a client of the gateway: curl.sh BASE-URL CA-FILE. Names each scenario that fails and exits with 1.
set -uo pipefail
base=$1 ca=$2
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

fetch() { curl --silent --show-error --fail --cacert "$ca" "$version" --max-time 60 "$@"; }

# Length and hash of standard input, as the backend reports them.
fingerprint() {
  local file
  file=$(mktemp -p "$folder")
  cat > "$file"
  echo "$(stat -c %s "$file") $(sha256sum < "$file" | cut -d ' ' -f 1)"
}

expect() { # ACTUAL EXPECTED
  [ "$1" = "$2" ] || { echo "'$1' instead of '$2'"; return 1; }
}

download() { # SIZE [MORE]
  local head
  head=$(mktemp -p "$folder")
  received=$(fetch --dump-header "$head" "$base/download?size=$1${2-}" | fingerprint) || return
  expect "$received" "$1 $(tr -d '\r' < "$head" | sed -n 's/^x-sha256: //Ip')"
}

large_download() { download 39000000 && download 5000000 "&chunked"; }

upload() {
  yes 'a large upload' | head -c 15000000 > "$folder/upload$version"
  expect "$(fetch --request POST --upload-file "$folder/upload$version" "$base/upload")" "$(fingerprint < "$folder/upload$version")"
}

tiny_pieces() { for ((piece = 0; piece < 3000; piece++)); do printf 'one line a time'; done; }

upload_tiny() {
  expect "$(tiny_pieces | fetch --request POST --upload-file - "$base/upload")" "$(tiny_pieces | fingerprint)"
}

events() {
  expect "$(fetch --no-buffer "$base/events?count=300&pause=10" | grep -c '^data: event')" 300
}

long_polling() { expect "$(fetch "$base/wait?pause=1000" "$base/wait?pause=2000")" donedone; }

# Each process has a connection of its own; it ends in the middle of its request.
cancel() { # COUNT
  local request
  for ((request = 0; request < $1; request++)); do
    fetch --max-time 0.2 "$base/wait?pause=20000" 2> /dev/null &
  done
  wait
}

cancelled() {
  download 3000000 "&pieces=50&pause=100" &
  local downloaded=$!
  for _ in {1..5}; do
    for _ in {1..10}; do fetch --max-time 0.05 "$base/wait?pause=20000" 2> /dev/null; done
    (cancel 20)
  done
  wait "$downloaded"
}

# All on one connection, a request every other second.
pauses() {
  local requests
  requests=$(fetch --rate 30/m --write-out ' %{num_connects}\n' "$base/wait" "$base/wait" "$base/wait")
  expect "$requests" $'done 1\ndone 0\ndone 0'
}

cookies() { # COUNT LENGTH
  local field value
  value=$(printf "%$(($2 - 10))s" | tr ' ' v)
  field=$(seq -f "cookie%03g=$value" 0 $(($1 - 1)) | paste -sd ';' | sed 's/;/; /g')
  expect "$(fetch --header "Cookie: $field" "$base/cookies")" "$1 $(printf %s "$field" | fingerprint)"
}

many_cookies() { cookies 150 20; }
large_cookies() { cookies 15 4000; }

expect_continue() {
  local status
  status=$(curl --silent --show-error --cacert "$ca" "$version" --max-time 60 --expect100-timeout 10 --output /dev/null \
    --write-out '%{http_code}' --header 'Expect: 100-continue' --data-binary "@$ca" "$base/unauthorized")
  expect "$status" 401
}

impatient_backend() {
  for _ in {1..5}; do
    expect "$(fetch --data form "$base/impatient")" "$(printf form | fingerprint)" || return
    sleep 2.5
  done
}

steady() {
  local answer
  while answer=$(fetch "$base/steady") && [ "$answer" != stop ]; do
    download 50000 "&pieces=5&pause=20" && expect "$(fetch --data steady "$base/upload")" "$(printf steady | fingerprint)" || return
  done
  expect "$answer" stop
}

# Runs scenarios at the same time, over both versions.
run_all() {
  local scenario version runs=() run failed=0
  for version in --http1.1 --http2; do
    for scenario in "$@"; do
      { problem=$("$scenario" 2>&1) || { echo "FAILED: $scenario over ${version#--}: $problem"; exit 1; }; } &
      runs+=($!)
    done
  done
  for run in "${runs[@]}"; do wait "$run" || failed=1; done
  return $failed
}

run_all large_download upload upload_tiny events long_polling cancelled pauses many_cookies large_cookies \
  expect_continue impatient_backend
calm=$?
# The gateway restarts during this one.
run_all steady && exit $calm
