#!/usr/bin/env python3
"""A sharded counter that uses `leasehold node` as a sidecar.

Usage: counter.py PORT NODE_URL DIRECTORY

Each partition of table 1 is one counter. The service keeps its counters in memory, and writes them to a directory
that all services share. No acknowledged increment is lost, even if a service or a node is killed or paused at any
moment. These commands start two services and increment counter 3:

    leasehold driver --store memory --tables 1 --partitions 8 --nodes 2 &
    for i in 1 2; do
      leasehold node --name n$i --driver http://127.0.0.1:7117 --listen 127.0.0.1:712$i \\
        --advertise http://127.0.0.1:900$i --service-health http://127.0.0.1:900$i/health &
      python3 counter.py 900$i http://127.0.0.1:712$i counters &
    done
    curl -L -X POST 127.0.0.1:9001/3
"""
import contextlib, json, os, sys, threading, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

port, node, directory = sys.argv[1:]
counters, lock = {}, threading.Lock()


class Counter:
    """A counter in a file, to which each leaseholder appends lines of the form `TOKEN VALUE`.

    A line is ignored if an earlier line has a greater fencing token, so a former holder can't change the value.
    A real service would use a conditional write in its database instead."""

    def __init__(self, partition, token):
        path = os.path.join(directory, str(partition))
        self.writer, self.reader = open(path, "ab", buffering=0), open(path, "rb", buffering=0)
        self.token, self.greatest_token, self.value, self.unread = token, 0, 0, b""
        self.write("fence")  # After this write, earlier holders can no longer change the value.

    def write(self, value):
        """Appends a value. Returns False if a later holder has written too, so that the value may be ignored."""
        self.writer.write(f"{self.token} {value}\n".encode())
        os.fsync(self.writer.fileno())
        *lines, self.unread = (self.unread + self.reader.read()).split(b"\n")
        for token, written in map(bytes.split, lines):
            if int(token) >= self.greatest_token:
                self.greatest_token = int(token)
                self.value = int(written) if written.isdigit() else self.value
        return self.greatest_token == self.token


def ask_node(route, partition):
    """Returns the node's answer, or an empty dictionary if the node answers 404 or the request fails."""
    try:
        with urllib.request.urlopen(f"{node}/v1/{route}/table/1/{partition}", timeout=1) as response:
            return json.load(response)
    except OSError:
        return {}


def increment(partition, token):
    """Returns the new value, or None if a later holder has already written to the counter."""
    with lock:
        if partition not in counters or counters[partition].token < token:
            counters[partition] = Counter(partition, token)  # Another holder may have written meanwhile.
        counter = counters[partition]
        return counter.value if counter.write(counter.value + 1) else None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200, "healthy")

    def do_POST(self):
        if not self.path[1:].isdecimal():
            return self.answer(404, "expected the number of a partition")
        partition = int(self.path[1:])
        # A busy service would cache the lease for lease["remaining_ms"], instead of asking for each request.
        if lease := ask_node("leases", partition):
            if value := increment(partition, int(lease["token"])):
                return self.answer(200, value)
        elif address := ask_node("route", partition).get("address"):
            return self.answer(307, address, location=address + self.path)
        self.answer(503, "the lease is moving; the increment may have counted")

    def answer(self, status, text, location=None):
        self.send_response_only(status)
        self.send_header("Connection", "close")
        if location:
            self.send_header("Location", location)
        with contextlib.suppress(ConnectionError):  # The client may have given up.
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())


os.makedirs(directory, exist_ok=True)
ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
