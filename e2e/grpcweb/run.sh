#!/usr/bin/env bash
# Tests gRPC-Web over HTTP/1.1, 2 and 3, with backends that speak only gRPC.
#
#   run.sh                              both parts
#   run.sh conformance [ARGUMENT…]      Connect's conformance suite; arguments such as --trace --run 'Basic/**'
#   run.sh browser [ARGUMENT…]          client libraries in Chromium; arguments such as --test-name-pattern=stream
#
# $PORTCULLIS selects another program than the debug build.
set -euo pipefail
if [ $# = 0 ]; then
  "$0" conformance
  exec "$0" browser
fi
here=$(cd "$(dirname "$0")" && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")
PORTCULLIS=$(realpath -e "${PORTCULLIS:-$target/debug/portcullis}")
export PORTCULLIS
cd "$here"
npm ci --silent --no-audit --no-fund

case ${1:-} in
conformance)
  "$target/grpcweb/connectconformance" --mode server --conf conformance.yaml --known-failing @known-failing.txt \
    --max-servers 1 "${@:2}" -- node conformance.js "$target/grpcweb"
  ;;
browser) node --test --test-reporter=spec "${@:2}" browser.test.js ;;
*)
  echo "unknown part $1: expected conformance or browser" >&2
  exit 2
  ;;
esac
