#!/usr/bin/env bash
# Runs `leasehold check` on the seeds from FIRST up to, but not including, END. Unlike `check` itself, it continues after a
# violation. The report and the shortened scenario of each violation are saved in the current directory.
# Exits with 1 if there was a violation. LEASEHOLD sets the program.
set -euo pipefail
if [[ $# != 2 || ! $1 =~ ^[0-9]+$ || ! $2 =~ ^[0-9]+$ ]] || (($1 >= $2)); then
    echo "usage: $0 FIRST END, for example $0 1000 2000" >&2
    exit 2
fi
first=$1 end=$2
root=$(dirname "$0")/..
leasehold=${LEASEHOLD:-$(cd "$root" && cargo build --release >&2 && echo "$PWD/target/release/leasehold")}
report=$(mktemp)
trap 'rm -f "$report"' EXIT

next=$first violations=0
while ((next < end)); do
    block_end=$((next + 1000 < end ? next + 1000 : end))
    if "$leasehold" check --seeds "$next..$block_end" >"$report" 2>&1; then
        next=$block_end
        echo "$((next - first)) of $((end - first)) seeds checked" >&2
    elif [[ $(<"$report") =~ error:\ (seed\ ([0-9]+)\ violates\ [a-z-]+) ]]; then
        # `check` reports the lowest violating seed, so all seeds before it have passed.
        seed=${BASH_REMATCH[2]}
        echo "${BASH_REMATCH[1]}"
        cp "$report" "violation-$seed.txt"
        next=$((seed + 1)) violations=$((violations + 1))
    else
        cat "$report" >&2
        exit 1
    fi
done
echo "$violations of $((end - first)) seeds violate an invariant"
((violations == 0))
