#!/usr/bin/env bash
# Checks format, types and lints of the suite. Shares its linters with tests/clients/lint.sh.
set -euo pipefail
cd "$(dirname "$0")"
tools=${CARGO_TARGET_DIR:-$PWD/../../target}/tmp/clients/lint

[ -d "$tools/python" ] || python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check -r ../../tests/clients/python/lint-requirements.txt \
  "$(grep '^requests==' ../tools/apps/requirements.txt)"
# uWSGI runs website.py with an older Python: see ../tools/apps/build.sh.
"$tools/python/bin/ruff" check --no-cache --line-length 120 --target-version py315 \
  --config 'per-file-target-version = { "website.py" = "py313" }' .
"$tools/python/bin/ruff" format --no-cache --line-length 120 --check .
"$tools/python/bin/mypy" --strict --cache-dir "$tools/mypy" .
