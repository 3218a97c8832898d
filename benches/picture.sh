#!/usr/bin/env bash
# Takes the README's picture: the dashboard of a default `leasehold run` while a crashed node is down, after the other nodes
# have taken over its leases. Fails unless the page shows the crash. Takes about 100 s. Needs curl, chromium and chromedriver.
#   benches/picture.sh [FILE]    # relative to the repository
set -euo pipefail
cd "$(dirname "$0")/.."
picture=${1:-docs/dashboard-light.png}
[ -n "${LEASEHOLD:-}" ] || cargo build --release --quiet
program=${LEASEHOLD:-$PWD/target/release/leasehold}
folder=$(mktemp -d) session=
clean_up() {
    # The browser would outlive chromedriver.
    [ -z "$session" ] || curl -s --max-time 20 -o /dev/null -X DELETE "$session" || true
    for pid in $(jobs -p); do kill "$pid" && wait "$pid" || true; done 2>/dev/null
    rm -rf "$folder"
}
trap clean_up EXIT

fail() { echo "error: $1" >&2; tail -n 5 "$folder"/*.log >&2; exit 1; }
post() { curl -sSf --max-time 60 -H 'content-type: application/json' -d "$2" "$1"; }
# `wait_for WHAT COMMAND...` repeats the command until it succeeds.
wait_for() {
    for _ in $(seq 60); do "${@:2}" && return; sleep 0.5; done
    fail "timed out while waiting for $1"
}
# `extract PATTERN [FILE]` prints the first group of the pattern, and fails without a match.
extract() { sed -nE "s|.*$1.*|\1|p" "${@:2}" | grep .; }
devtools() { post "$session/goog/cdp/execute" "{\"cmd\": \"$1\", \"params\": $2}" >/dev/null; }
# `text ID` prints the text of an element of the page.
text() { post "$session/execute/sync" "{\"script\": \"return document.getElementById('$1').textContent\", \"args\": []}" | extract '"value":"([^"]*)"'; }
shows_crash() { [[ $(text health) == 'node2 is down' && $(text outages) == *'node2 lost' && $(text saving) == *'smaller than naive' ]]; }

touch "$folder/run.log" "$folder/browser.log"
TMPDIR=$folder chromedriver --port=0 &>"$folder/browser.log" &
port=$(wait_for chromedriver extract 'successfully on port ([0-9]+)' "$folder/browser.log")
"$program" run --data "$folder/data" --listen 127.0.0.1:0 </dev/null &>"$folder/run.log" &
url=$(wait_for 'the cluster' extract '(http://127.0.0.1:[0-9]+)' "$folder/run.log")

# The browser starts only after the history is complete, because it would slow down the samples of the formats.
sleep 65
post "$url/v1/operations" '{"do": "crash-node", "node": "node2"}' >/dev/null
sleep 25

flags='"--headless=new", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars"'
[ "$(id -u)" != 0 ] || flags+=', "--no-sandbox"'
id=$(post "http://127.0.0.1:$port/session" "{\"capabilities\": {\"alwaysMatch\": {\"goog:chromeOptions\": {\"args\": [$flags]}}}}" |
    extract '"sessionId":"([^"]+)"') || fail 'chromedriver cannot start chromium'
session=http://127.0.0.1:$port/session/$id
devtools Emulation.setDeviceMetricsOverride '{"width": 1320, "height": 760, "deviceScaleFactor": 1.5, "mobile": false}'
devtools Emulation.setEmulatedMedia '{"features": [{"name": "prefers-color-scheme", "value": "light"}]}'
post "$session/url" "{\"url\": \"$url\"}" >/dev/null
wait_for 'the page to show the crash' shows_crash
# The charts are drawn after the texts.
sleep 1
curl -sSf --max-time 60 "$session/screenshot" | cut -d '"' -f 4 | base64 -d >"$folder/picture.png"
shows_crash || fail 'the page no longer shows the crash'

for id in saving saving-details health health-details; do text "$id"; done
mkdir -p "$(dirname "$picture")"
mv "$folder/picture.png" "$picture"
