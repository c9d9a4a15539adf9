"""Usage: watch.py LIBRARY WATCHED WRITTEN PREFIX VALUE_BYTES PUTS

Watches a prefix at one address while four threads write at another. Each puts PUTS keys, and then deletes them one
by one. It prints "watching", waits for a line, writes, prints "written", and fails unless a live watcher and one
from history get every event in order. Both ask for previous values.
"""

import concurrent.futures
import queue
import sys

WRITERS = 4
PATIENCE = 60


class Gateway:
    def __init__(self, address):
        import etcd3gw

        host, port = address.split(":")
        self.client = etcd3gw.client(host=host, port=int(port), timeout=PATIENCE)
        self.client.api_path = "/v3/"
        self.client.session.trust_env = False

    def watch(self, prefix, events, **options):
        from etcd3gw import utils, watch

        def callback(e):
            before = utils._decode(e["prev_kv"]["value"]) if "prev_kv" in e else b""
            events.put((int(e["kv"]["mod_revision"]), e["kv"]["key"], e["kv"].get("value", b""), before))

        end = utils._increment_last_byte(prefix)
        return watch.Watcher(self.client, prefix, callback, range_end=end, prev_kv=True, **options).stop


class GRPC:
    def __init__(self, address):
        import etcd3

        host, port = address.split(":")
        self.client = etcd3.client(host=host, port=int(port), timeout=PATIENCE)

    def watch(self, prefix, events, **options):
        from etcd3 import utils

        def callback(response):
            if isinstance(response, Exception):
                events.put(response)
                return
            for e in response.events:
                events.put((e.mod_revision, e.key, e.value, e.prev_value))

        end = utils.increment_last_byte(prefix.encode())
        watch_id = self.client.add_watch_callback(prefix, callback, range_end=end, prev_kv=True, **options)
        return lambda: self.client.cancel_watch(watch_id)


def main(library, watched, written, prefix, value_bytes, puts):
    connect = {"etcd3gw": Gateway, "etcd3": GRPC}[library]
    puts = int(puts)
    total = 2 * WRITERS * puts

    def value(key):
        return key.ljust(int(value_bytes), "x")

    def write(writer):
        client = connect(written).client
        keys = ["%s%d.%d" % (prefix, writer, i) for i in range(puts)]
        for key in keys:
            client.put(key, value(key))
        for key in keys:
            client.delete(key)

    def receive(what, events):
        """Returns the first revision."""
        revisions, seen = [0], set()
        for n in range(total):
            try:
                event = events.get(timeout=PATIENCE)
            except queue.Empty:
                event = TimeoutError()
            if isinstance(event, Exception):
                sys.exit("%s: %d of %d events, then %r" % (what, n, total, event))
            revision, key, now, before = event
            want = ("", value(key.decode())) if key in seen else (value(key.decode()), "")
            if revision <= revisions[-1] or (now.decode(), before.decode()) != want:
                sys.exit("%s: the event of %r at revision %d is wrong" % (what, key, revision))
            seen.add(key)
            revisions.append(revision)
        return revisions[1]

    live, history = queue.Queue(), queue.Queue()
    stops = [connect(watched).watch(prefix, live)]
    try:
        print("watching", flush=True)
        sys.stdin.readline()
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(write, range(WRITERS)))
        print("written", flush=True)
        first = receive("live", live)
        stops.append(connect(watched).watch(prefix, history, start_revision=first))
        receive("history", history)
    finally:
        for stop in stops:
            stop()


main(*sys.argv[1:])
