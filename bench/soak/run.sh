#!/usr/bin/env bash
# Runs the soak against the program $1. Further arguments are the flags of main.go. Needs Go and `ss`.
set -euo pipefail
exec go run -C "$(dirname "$0")" . -program "$(realpath "$1")" "${@:2}"
