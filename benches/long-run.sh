#!/usr/bin/env bash
# 90 days of 25,000 leases on sled, with new and dropped tables and four faults a day, in six runs. Every second run is
# killed. After each run it compares what is stored with the counters that the run has shown last.
# Needs curl. DAYS sets the length of a run, LEASEHOLD the program.
set -euo pipefail
cd "$(dirname "$0")/.."
days=${DAYS:-15}
# With one more hour, a run does not end during the daily fault at which it began.
hours=$((24 * days + 1))
leasehold=${LEASEHOLD:-$(cargo build --release >&2 && echo target/release/leasehold)}
place=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$place"' EXIT
data=$place/data

operation() { printf '[[operation]]\nat = "%s"\nevery = "%s"\ndo = "%s"\n%s\n' "$@"; }
{
    echo 'format = "columnar"'
    operation 10m 20m create-tables ''
    operation 20m 25m drop-tables ''
    operation 3h 1d restart-node 'down = "2m"'
    operation 9h 1d stall-store 'for = "20s"'
    operation 15h 1d pause-node 'for = "12s"'
    operation 21h 1d restart-driver 'down = "10s"'
} >"$place/scenario.toml"

field() { grep -o "\"$1\": *[0-9]*" | head -1 | grep -o '[0-9]*$'; }
millis() { echo $(($(date +%s%N) / 1000000)); }
row() { printf '%4s %7s %17s %9s %7s %7s %9s %10s\n' "$@"; }

row day end 'batches: shown' outages 'RSS MB' 'disk MB' 'sizes ms' 'outages ms'
row '' '' '/ stored' '' '' '' '' ''
scenario=("$place/scenario.toml")
stored_batches=0 stored_outages=0
for run in 1 2 3 4 5 6; do
    length=$((run % 2 == 0 ? hours : 2 * hours))
    "$leasehold" run "${scenario[@]}" --data "$data" --speed max --for "${length}h" --listen 127.0.0.1:0 --json \
        >"$place/summary" 2>"$place/log" &
    pid=$! scenario=() end=exit
    while sleep 0.5 && kill -0 $pid 2>/dev/null; do
        peak=$(awk '/VmHWM/ { print int($2 / 1024) }' /proc/$pid/status 2>/dev/null) || break
        memory=${peak:-$memory}
        url=$(sed -n 's/^listening on //p' "$place/log")
        status=$(curl -sf "$url/v1/status") || continue
        if ((run % 2 == 1 && $(field elapsed_ms <<<"$status") >= hours * 3600000)); then
            kill -9 $pid
            end='kill -9' batches=$(field batches <<<"$status") outages=$(field outages <<<"$status")
            break
        fi
    done
    wait $pid 2>/dev/null || [ "$end" != exit ]
    if [ "$end" = exit ]; then
        batches=$(field rows <"$place/summary")
        outages=$(field outages <"$place/summary")
    fi
    began=$(millis)
    all_batches=$("$leasehold" sizes --data "$data" --by 1d --csv | awk -F, 'NR > 1 { sum += $3 } END { print sum }')
    between=$(millis)
    all_outages=$("$leasehold" outages --data "$data" --json | grep -o '"to_ms": *[0-9]' | wc -l)
    ended=$(millis)
    new_batches=$((all_batches - stored_batches)) new_outages=$((all_outages - stored_outages))
    row $((run * days)) "$end" "$batches / $new_batches" "$outages / $new_outages" "$memory" \
        "$(du -sm "$data" | cut -f1)" $((between - began)) $((ended - between))
    stored_batches=$all_batches stored_outages=$all_outages
done
"$leasehold" verify --data "$data"
"$leasehold" sizes --data "$data" --by 7d
