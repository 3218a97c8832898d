#!/usr/bin/env bash
# Twelve hours of a cluster of 25,000 leases in twelve minutes, under 300 HTTP requests a second.
# Needs hey (Debian: hey) and curl.   benches/soak.sh [SECONDS [DIRECTORY]]
set -euo pipefail
cd "$(dirname "$0")/.."
seconds=${1:-720}
folder=${2:-$(mktemp -d)}
cargo build --release --quiet
program=$PWD/target/release/leasehold
cd "$folder"
"$program" run --format columnar --data data --listen 127.0.0.1:0 --speed 60 --log warn 2>run.log &
instance=$!
trap 'kill $instance 2>/dev/null || true' EXIT
until url=$(grep -o 'http://[0-9.:]*' run.log); do sleep 0.1; done

load() { # name, workers, requests a second of each, path
    hey -z "${seconds}s" -c "$2" -q "$3" "$url$4" >"$1.txt" &
    loads+=($!)
}
loads=()
load lease 8 25 /v1/leases/table/500/12
load primary 4 15 /v1/primary/table/17/3
load status 2 10 /v1/status
load page 1 10 '/v1/leases?limit=100&holder=node2'
load sizes 1 10 '/v1/batches?last=100'

# All leases are granted at once, which at this speed costs some seconds of cluster time.
sleep 5
curl -s "$url/metrics" >start.txt

# The value of a series; of a histogram's bucket, how many were not above it.
value() { awk -v name="$1" '$1 == name { printf "%.0f", $2 }' "${2:-metrics.txt}"; }
# By how much it has grown since the start.
since() { echo $(($(value "$1") - $(value "$1" start.txt))); }
echo 'virtual hours  renewals  expired  resident MB  store MB'
for ((second = 0; second < seconds; second += 60)); do
    sleep $((seconds - second < 60 ? seconds - second : 60))
    curl -s "$url/metrics" >metrics.txt
    printf '%13s %9s %8s %12s %9s\n' \
        "$(((second + 60) / 60))" "$(value leasehold_renewals_total)" \
        "$(value leasehold_leases_expired_total)" \
        "$(($(value process_resident_memory_bytes) / 1000000))" \
        "$(($(value leasehold_store_disk_bytes) / 1000000))"
done
wait "${loads[@]}"

echo
all=$(since leasehold_renewal_lateness_seconds_count)
for limit in 0.05 0.1 0.25 0.5 1.25 2.5; do
    within=$(since "leasehold_renewal_lateness_seconds_bucket{le=\"$limit\"}")
    echo "stored within $limit s of cluster time after they were due: $within of $all renewals"
done
echo
for name in lease primary status page sizes; do
    echo "$name: $(awk '/Requests\/sec/ { rate = $2 } /50%/ { half = $3 } /99%/ { most = $3 }
        END { printf "%.0f requests a second, %.1f ms at the median, %.1f ms at the 99th percentile", rate, half * 1000, most * 1000 }' "$name.txt")"
done
kill -TERM $instance
wait $instance
