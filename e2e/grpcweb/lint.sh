#!/usr/bin/env bash
# Checks format and types of the suite. `npm run format` in this folder corrects the format.
set -euo pipefail
cd "$(dirname "$0")"
npm ci --silent --no-audit --no-fund
npm run --silent lint
