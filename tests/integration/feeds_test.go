package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A proxy takes the feeds of the ranges that its clients watch, and no others. A watcher of a
// range without a feed misses nothing, wherever it starts.
func TestFeedsFollowWatchers(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"b", "c"}})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{})
	there, here := n.Client(), p.Client()
	ctx := t.Context()
	put := func(key string) int64 {
		t.Helper()
		r, err := there.Put(ctx, key, "v")
		if err != nil {
			t.Fatal(err)
		}
		return r.Header.Revision
	}
	feeds := func(want int) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("%d feeds, not %d", want, p.Feeds.Count()) },
			func() bool { return p.Feeds.Count() == want })
	}
	expect := func(w clientv3.WatchChan, keys ...string) {
		t.Helper()
		var got []string
		for len(got) < len(keys) {
			r := deadline.Receive(t, w)
			if err := r.Err(); err != nil {
				t.Fatal(err)
			}
			for _, e := range r.Events {
				got = append(got, string(e.Kv.Key))
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(keys) {
			t.Fatalf("events of %v, want %v", got, keys)
		}
	}

	first := put("b1")
	put("a1")
	last := put("c1")
	testcluster.Wait(t, func() string { return "the frontier" }, func() bool { return p.Frontier.Complete(nil, nil) >= last })
	if r, err := here.Get(ctx, "a", clientv3.WithFromKey(), clientv3.WithSerializable()); err != nil || r.Count != 3 {
		t.Fatalf("serializable read: %v, %v", r, err)
	}
	feeds(0)

	watchers := clientv3.NewWatcher(here)
	w := watchers.Watch(ctx, "b", clientv3.WithPrefix(), clientv3.WithRev(first))
	expect(w, "b1")
	feeds(1)
	n.Split("b5", "c5")
	put("b7")
	put("c7")
	last = put("b2")
	expect(w, "b7", "b2")
	feeds(2)

	if err := watchers.Close(); err != nil {
		t.Fatal(err)
	}
	feeds(0)
	put("b3")
	put("a2")
	w = here.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(last))
	put("c8")
	expect(w, "b2", "b3", "a2", "c8")
	feeds(5)
}

func TestAFeedCarriesOnlyTheWatchedSpans(t *testing.T) {
	t.Parallel()
	const valueBytes = 20_000
	n, link := testcluster.Start(t, testcluster.Options{}), new(feedLink)
	ctx, writer, proxied := t.Context(), n.Client(), link.proxyBehind(t, n).Client()
	quiet := createdWatch(ctx, t, proxied, "quiet")
	var revisions []int64
	// round writes three keys in one revision, and returns the bytes that the feed has carried for it.
	round := func() int64 {
		t.Helper()
		before, value := link.bytes.Load(), strings.Repeat("v", valueBytes)
		r, err := writer.Txn(ctx).Then(clientv3.OpPut("busy", value), clientv3.OpPut("quiet", ""), clientv3.OpPut("unwatched", value)).Commit()
		if err != nil {
			t.Fatal(err)
		}
		revisions = append(revisions, r.Header.Revision)
		if got := deadline.Receive(t, quiet); len(got.Events) != 1 || got.Events[0].Kv.ModRevision != r.Header.Revision {
			t.Fatalf("the quiet watcher gets %v for revision %d", got, r.Header.Revision)
		}
		return link.bytes.Load() - before
	}
	for range 10 {
		if bytes := round(); bytes >= valueBytes {
			t.Fatalf("the feed has carried %d bytes for an empty value", bytes)
		}
	}

	// A watcher of what was left out misses nothing, and the feed then carries its key until it leaves.
	busyCtx, leave := context.WithCancel(ctx)
	defer leave()
	busy := proxied.Watch(busyCtx, "busy", clientv3.WithRev(revisions[5]))
	testcluster.Wait(t, func() string { return "the feed carries the busy key" }, func() bool { return round()/valueBytes == 1 })
	for want := revisions[5:]; len(want) > 0; {
		r := deadline.Receive(t, busy)
		if r.Err() != nil {
			t.Fatal(r.Err())
		}
		for _, e := range r.Events {
			if e.Kv.ModRevision != want[0] {
				t.Fatalf("revision %d, want %d", e.Kv.ModRevision, want[0])
			}
			want = want[1:]
		}
	}
	leave()
	testcluster.Wait(t, func() string { return "the feed drops the busy key" }, func() bool { return round() < valueBytes })
}
