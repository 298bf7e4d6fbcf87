#!/usr/bin/env bash
# Checks format, types and lints of the client programs, of the Go code in bench and of e2e/gatewayapi. The linters
# are installed below target.
set -euo pipefail
cd "$(dirname "$0")"
tools="${CARGO_TARGET_DIR:-$PWD/../../target}/tmp/clients/lint"
mkdir -p "$tools"

unformatted=$(gofmt -l go ../../bench/{distance,instructions,soak} ../../e2e/gatewayapi)
[ -z "$unformatted" ] || { echo "run gofmt -w on: $unformatted" >&2; exit 1; }
(cd go && go vet ./...)
(cd ../../bench/distance && go vet .)
(cd ../../bench/instructions && go vet .)
(cd ../../bench/soak && go vet .)

python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check -r python/requirements.txt -r python/lint-requirements.txt
"$tools/python/bin/ruff" check --no-cache --line-length 120 --target-version py315 python ../../e2e/gatewayapi
"$tools/python/bin/ruff" format --no-cache --line-length 120 --check python ../../e2e/gatewayapi
"$tools/python/bin/mypy" --strict --cache-dir "$tools/mypy" python/*.py ../../e2e/gatewayapi/*.py

npm install --prefix "$tools" --no-save --silent --no-audit --no-fund typescript@7.1.2 @types/node@26.6.13
"$tools/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --target esnext --module nodenext \
  --lib esnext,dom,dom.iterable,dom.asynciterable --typeRoots "$tools/node_modules/@types" --types node js/*.js js/node.mjs

javac --release 25 -Xlint:all -Werror -d "$tools/java" java/Client.java
