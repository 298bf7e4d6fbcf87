#!/usr/bin/env bash
# Checks format, types and lints of the suite and of its backend, and the Python of e2e/image and e2e/multinode.
# Shares its linters with tests/clients/lint.sh.
set -euo pipefail
cd "$(dirname "$0")"
tools=${CARGO_TARGET_DIR:-$PWD/../../target}/tmp/clients/lint

unformatted=$(gofmt -l ../tools/node/shop)
[ -z "$unformatted" ] || { echo "run gofmt -w on: $unformatted" >&2; exit 1; }
(cd ../tools/node/shop && go vet .)

[ -d "$tools/python" ] || python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check -r ../../tests/clients/python/lint-requirements.txt
"$tools/python/bin/ruff" check --no-cache --line-length 120 --target-version py315 --config 'src = [".", "../multinode"]' \
  . ../image ../multinode
"$tools/python/bin/ruff" format --no-cache --line-length 120 --check . ../image ../multinode
"$tools/python/bin/mypy" --strict --cache-dir "$tools/mypy-node" . ../image/backend.py ../multinode
