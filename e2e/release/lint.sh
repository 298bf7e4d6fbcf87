#!/usr/bin/env bash
# Checks format, types and lints of the release command, of its suite, of e2e/package, e2e/manual and the DNS hook.
# Shares its linters with tests/clients/lint.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."
tools=${CARGO_TARGET_DIR:-target}/tmp/clients/lint
folders=(.ci/release-parts config/dns-hook e2e/manual e2e/package e2e/release)

unformatted=$(gofmt -l e2e/release)
[ -z "$unformatted" ] || { echo "run gofmt -w on: $unformatted" >&2; exit 1; }

[ -d "$tools/python" ] || python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check -r tests/clients/python/lint-requirements.txt
"$tools/python/bin/ruff" check --no-cache --line-length 120 --target-version py315 "${folders[@]}"
"$tools/python/bin/ruff" format --no-cache --line-length 120 --check "${folders[@]}"
"$tools/python/bin/mypy" --strict --ignore-missing-imports --cache-dir "$tools/mypy-release" "${folders[@]}"
