#!/usr/bin/env bash
# Three nodes as processes of their own, 25,000 leases: how long groups are not reported as served when the
# nodes are upgraded, rolled back and killed, and whether a stopped one delays the others. Four minutes.
# Needs curl.   benches/nodes.sh [SECONDS THAT A NODE IS STOPPED]
set -euo pipefail
cd "$(dirname "$0")/.."
stopped=${1:-60}
cargo build --release --quiet
program=$PWD/target/release/leasehold
cd "$(mktemp -d)"
"$program" driver --data data --listen 127.0.0.1:0 --log warn 2>driver.log &
instance=$!
nodes=()
trap 'kill -9 "${nodes[@]}" $instance 2>/dev/null || true' EXIT
until url=$(grep -s -o -m1 'http://[0-9.:]*' driver.log); do sleep 0.1; done

start() { # number, newest version
    "$program" node --driver "$url" --name "node$1" --max-exchange-version "$2" --log warn >>"node$1.log" 2>&1 &
    nodes[$1]=$!
}
served() { curl -s "$url/v1/status" | grep -o '"served":[0-9]*' | cut -d: -f2; }
now() { echo $(($(date +%s%N) / 1000000)); }

# The longest time in which not all groups were served, while something happens to the nodes.
watch_gap() { # seconds, what happens
    local end=$(($(now) + $1 * 1000)) lost=0 longest=0 least=25000 held
    while (($(now) < end)); do
        held=$(served)
        if ((held < 25000)); then
            ((lost)) || lost=$(now)
            ((held < least)) && least=$held
        elif ((lost)); then
            ((longest = $(now) - lost > longest ? $(now) - lost : longest)) || true
            lost=0
        fi
    done
    ((lost)) && longest="more than $(($(now) - lost))"
    echo "$2: up to $((25000 - least)) groups not reported as served, for $longest ms"
}
replace() { # number, newest version
    kill -TERM "${nodes[$1]}"
    wait "${nodes[$1]}"
    start "$1" "$2"
}

for number in 1 2 3; do start $number 0; done
until [ "$(served)" = 25000 ]; do sleep 0.1; done
for version in 1 0; do
    for number in 1 2 3; do
        watch_gap 12 "node$number goes to version $version" &
        watcher=$!
        replace $number $version
        wait $watcher
    done
done
kill -9 "${nodes[2]}"
watch_gap 15 'node2 is killed'
start 2 1
sleep 5

lateness() { # of the renewals since a time
    curl -s "$url/v1/renewals" | grep -o '"time":[0-9]*,"margin_ms":[0-9]*,"late_ms":[0-9]*' |
        awk -F'[:,]' -v since="$1" '$2 >= since { print $6 }' | sort -n |
        awk '{ late[NR] = $1 } END { printf "%d renewals, late by %d ms at the median, %d at most\n", NR, late[int((NR + 1) / 2)], late[NR] }'
}
time_there() { curl -s "$url/v1/status" | grep -o '"time":[0-9]*' | cut -d: -f2; }
since=$(time_there)
sleep "$stopped"
echo "all nodes at work: $(lateness "$since")"
since=$(time_there)
kill -STOP "${nodes[3]}"
sleep "$stopped"
echo "node3 is stopped: $(lateness "$since")"
kill -CONT "${nodes[3]}"
