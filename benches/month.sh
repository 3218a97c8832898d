#!/usr/bin/env bash
# Simulates the scenario `month` on sled, and prints each command with its output. It takes some minutes.
# LEASEHOLD sets the program.
set -euo pipefail
cd "$(dirname "$0")/.."
leasehold=$(realpath "${LEASEHOLD:-$(cargo build --release >&2 && echo target/release/leasehold)}")
place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
cd "$place"
export RUST_LOG=error LEASEHOLD_LISTEN=127.0.0.1:0

show() {
    echo "\$ leasehold $*"
    "$leasehold" "$@"
}
show run month --speed max --data month
show sizes --data month
