#!/usr/bin/env bash
# Builds and runs the fuzz targets: fuzz/run.sh [SECONDS [TARGET…]]. Requires a C++ compiler for libFuzzer, but no nightly
# toolchain and no cargo-fuzz. A run starts from fuzz/seeds/TARGET and adds its inputs to fuzz/corpus/TARGET. Failing inputs
# are in fuzz/artifacts/TARGET.
set -euo pipefail
build=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}")
cd "$(dirname "$0")"
seconds=${1:-60}
shift || true
targets=("$@")
[ "${#targets[@]}" -gt 0 ] || mapfile -t targets < <(basename -s .rs fuzz_targets/*.rs)

# The flags of `cargo fuzz`, without the sanitizer, which safe code does not need.
coverage="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-pc-table"
coverage+=" -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-trace-compares"
export RUSTFLAGS="--cfg fuzzing $coverage"
# An explicit target excludes build scripts and macros from the instrumentation.
triple=$(rustc -vV | sed -n 's/^host: //p')
cargo build --locked --profile fuzz --target "$triple" --target-dir "$build"

for target in "${targets[@]}"; do
    mkdir -p "corpus/$target" "artifacts/$target"
    echo "== $target for $seconds s"
    # libFuzzer only writes to the first folder. It prefers fast inputs, which matters in a short run.
    if ! "$build/$triple/fuzz/$target" "corpus/$target" "seeds/$target" -artifact_prefix="artifacts/$target/" \
        -max_total_time="$seconds" -max_len=8192 -timeout=10 -rss_limit_mb=2048 -print_final_stats=1 \
        -entropic_scale_per_exec_time=1 2>&1 |
        grep -E '^(stat::|SUMMARY|ERROR|==[0-9]|Test unit|thread |.*panicked)|DONE'; then
        echo "error: $target failed; its inputs are in fuzz/artifacts/$target" >&2
        exit 1
    fi
done
