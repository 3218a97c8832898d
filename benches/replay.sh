#!/usr/bin/env bash
# Replays generated requests to three node processes while one is drained: as JSON (version 0), and as chunks with each
# compression. Fails unless the nodes count each row once, no lease lapses, and `hot` names the hottest key.
# The cases take turns in rounds of about 90 s. Needs Linux, curl, jq and GNU time.
#   benches/replay.sh [ROWS [MAXIMUM_COST [ROUNDS]]]
set -euo pipefail
cd "$(dirname "$0")/.."
rows=${1:-10000000} max_cost=${2:-4} rounds=${3:-5} port=${PORT:-24100}
[ -n "${LEASEHOLD:-}" ] || cargo build --release --quiet
program=${LEASEHOLD:-$PWD/target/release/leasehold}
url=http://127.0.0.1:$port
folder=$(mktemp -d)
stop() { for pid in $(jobs -p | tac); do kill -9 "$pid" && wait "$pid" || true; done 2>/dev/null; }
trap 'stop; rm -rf "$folder"' EXIT
cd "$folder"
# The driver writes its admin token below this directory.
export XDG_STATE_HOME=$folder/state

# 40 tables and a million keys, Zipf 0.8 by its continuous approximation. The generator is MINSTD, the same in each awk.
awk -v rows="$rows" -v max_cost="$max_cost" '
    function random() { seed = seed * 48271 % 2147483647; return seed / 2147483647 }
    BEGIN {
        seed = 1; low = 0.5 ^ 0.2; high = 1000000.5 ^ 0.2
        while (rows--) {
            table = 1 + 40 * random(); rank = 0.5 + (low + (high - low) * random()) ^ 5
            printf "%d,user%d,%d\n", table, rank, 1 + max_cost * random()
        }
    }' >requests.csv

# The sum of a metric over the nodes.
metric() { curl -s "http://127.0.0.1:[$((port + 1))-$((port + 3))]/metrics" | awk -v name="$1" '$1 == name { sum += $2 } END { printf "%.15g", sum }'; }
expect() { [ "$2" = "$3" ] || { echo "error: $1: expected $3, found $2" >&2; exit 1; }; }

# `measure VERSION COMPRESSION` appends one replay to results.json.
measure() {
    local version=$1 compression=$2
    "$program" driver --store memory --tables 40 --listen "127.0.0.1:$port" &>driver.log &
    for i in 1 2 3; do
        "$program" node --name "node$i" --host far --driver "$url" --listen "127.0.0.1:$((port + i))" &>"node$i.log" &
    done
    for _ in $(seq 120); do [ "$(metric leasehold_node_partitions_served || true)" = 1000 ] && break; sleep 0.5; done
    "$program" hot --watch --json --url "$url" >hot.json &

    # The leases of a drained node move when they expire. The replay begins half a second before the first one does.
    sed 's/^/Authorization: Bearer /' "$XDG_STATE_HOME"/leasehold/*/*.token |
        curl -fsS -H @- -o /dev/null -X POST "$url/v1/nodes/node2/drain"
    until left=$(curl -s "http://127.0.0.1:$((port + 2))/v1/leases" |
        jq -e '.time as $now | [.leases[] | select(.prolongable | not) | .expiration.physical - $now] | min'); do sleep 0.1; done
    sleep "$(jq -n "[$left - 500, 0] | max / 1000")"
    before=$(metric process_cpu_seconds_total)
    env time -o time.txt -f '%U+%S %M' "$program" replay requests.csv --url "$url" \
        --exchange-version "$version" --compression "$compression" --json >summary.json
    read -r cpu kib <time.txt
    jq "{version: $version, compression: \"$compression\", wire_bytes, kib: $kib,
        resent: $(metric leasehold_node_requests_refused_total),
        cpu: ($cpu + $(metric process_cpu_seconds_total) - $before)}" summary.json >>results.json

    sleep 15
    expect 'rows counted' "$(metric leasehold_node_requests_served_total)" "$rows"
    expect 'bytes received' "$(metric leasehold_node_chunk_wire_bytes_total)" "$(jq .wire_bytes summary.json)"
    expect outages "$(curl -s "$url/v1/outages" | jq '.outages | length')" 0
    expect 'hottest keys' "$(jq -rs '[max_by(.cost).tables[].keys.hot[0].key] | unique | join(" ")' hot.json)" user1
    stop
}

for round in $(seq "$rounds"); do
    echo "round $round of $rounds" >&2
    measure 0 none
    for compression in none fast high; do measure 2 "$compression"; done
done

echo 'version  compression  sent MB   resent  CPU s  median  of version 0  memory MB'
jq -rs 'def median(f): map(f) | sort | .[length / 2 | floor];
    def cpu: map(.cpu) | min;
    group_by(.version, .compression) | (first | cpu) as $json | sort_by(-median(.wire_bytes))[]
    | [first.version, first.compression, median(.wire_bytes) / 1e6, median(.resent),
        cpu, median(.cpu), cpu / $json, (map(.kib) | max) * 1024 / 1e6] | @tsv' results.json |
    LC_ALL=C xargs printf '%-7s  %-11s  %7.1f  %7d  %5.2f  %6.2f  %12.2f  %9.0f\n'
echo
echo 'CPU: command and nodes together; minimum, median, and ratio of the minima.'
echo 'Memory: the peak of the command. Bytes and resent rows are medians.'
