#!/usr/bin/env bash
# Runs the chart on three dual-stack nodes. Arguments, variables and isolation are those of e2e/node/run.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
SUITE_FOLDER=$here exec "$here/../node/run.sh" "$@"
