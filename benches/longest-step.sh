#!/usr/bin/env bash
# The longest step of a driver's event loop while nodes join, are drained, stop and crash. Real processes on this machine
# have 625,000 partitions on sled. The script sends the driver 50 commands a second which only the event loop can refuse, and
# prints the longest time until an answer. Steps that follow each other without a pause can count as one.
# Needs curl 7.84 or later. TABLES sets the number of tables, PORT the driver's port, LEASEHOLD the program.
# With WATCH, each case is watched for only that many seconds, which shows that the script works.
set -euo pipefail
cd "$(dirname "$0")/.."
leasehold=${LEASEHOLD:-$(cargo build --release >&2 && echo target/release/leasehold)}
tables=${TABLES:-25000}
address=127.0.0.1:${PORT:-7190}
url=http://$address
place=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$place"' EXIT

nodes=()
start_node() {
    "$leasehold" node --name "node$1" --driver "$url" --listen 127.0.0.1:0 >/dev/null 2>&1 &
    nodes[$1]=$!
}
# The driver writes its admin token below this directory.
export XDG_STATE_HOME=$place/state
admin_curl() { sed 's/^/Authorization: Bearer /' "$XDG_STATE_HOME"/leasehold/*/*.token | curl -H @- "$@"; }
post() { admin_curl -fsS -o /dev/null -X POST "$url/v1/$1"; }
wait_until_served() {
    for _ in {1..180}; do
        if [[ $(curl -s "$url/v1/status") =~ \"served\":\ ?$((25 * tables))[^0-9] ]]; then
            return
        fi
        sleep 1
    done
    echo "error: some partitions are still not served after 3 minutes" >&2
    exit 1
}

# `measure NAME SECONDS COMMAND…` runs a command, and prints the longest step of the next seconds.
measure() {
    wait_until_served
    # The cluster has no zones, so the driver refuses to release these leases.
    admin_curl -s --rate 50/s -X POST -o /dev/null -w '%{time_total}\n' \
        "$url/v1/leases/zone/[1-$((50 * ${WATCH:-$2}))]/0/stop" >"$place/times" &
    local sender=$!
    "${@:3}"
    wait "$sender" 2>/dev/null
    sort -n "$place/times" | tail -1 | awk -v name="$1" '{ printf "%-34s %6.0f ms\n", name, 1000 * $1 }'
}

"$leasehold" init --data "$place/data" --tables "$tables" --replace-after 15s >/dev/null
for node in 1 2 3; do
    start_node "$node"
done
"$leasehold" driver --data "$place/data" --listen "$address" >/dev/null 2>&1 &
wait_until_served
sleep 10

measure "nothing changes" 5 true
measure "a fourth node joins" 40 start_node 4
measure "a node is drained" 15 post nodes/node1/drain
measure "it is resumed, and gets its share" 20 post nodes/node1/resume
measure "a node stops, and is replaced" 25 kill "${nodes[2]}"
measure "a node crashes, and is replaced" 25 kill -9 "${nodes[3]}"
wait_until_served
