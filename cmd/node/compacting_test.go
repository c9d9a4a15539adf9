package node

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/watch"
	watched "github.com/hawser-kv/hawser/tests/support/history"
)

// events returns the events that a watch was sent, with previous values if it wants them.
func (d *drivenCore) events(w *watch.Client) (all []*mvccpb.Event) {
	d.t.Helper()
	messages, err := watched.Messages(d.Keyspace.History, d.take(w)...)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, m := range messages {
		if m.Canceled {
			d.t.Fatalf("the watch ends: %v", m)
		}
		all = append(all, m.Events...)
	}
	return all
}

// A watcher that starts at the compacted revision gets no previous value there, even if the
// node has not removed that yet (etcd/W12).
func TestNoPreviousValueFromBelowTheCompactedRevision(t *testing.T) {
	d := openDriven(t)
	d.settle()
	d.write("a")
	compacted := d.write("a")
	current := d.write("a")
	w := d.Watch.Open()
	defer w.Close()
	w.Create(watch.CreateRequest{Start: []byte("a"), StartRevision: compacted, PrevKV: true, Current: current, Compacted: compacted}, watch.AdmitAll)
	d.settle()
	if got := d.events(w); len(got) != 2 || got[0].PrevKv != nil || got[1].PrevKv == nil {
		t.Errorf("events: %v", got)
	}
}

// A watcher that has kept up gets the events of a large deletion, although a compaction has
// waited for that deletion, too, and has its turn first (etcd/W9).
func TestWatcherReadsALargeDeletionBeforeItIsCompacted(t *testing.T) {
	const grace = 3
	d := openDriven(t, func(c *CoreConfig) {
		c.Limits.MaxDeletedKeys, c.Router.SpanKeys, c.Compactor.GraceTicks = 1, 1, grace
	})
	d.settle()
	d.write("a")
	w := d.Watch.Open()
	defer w.Close()
	w.Create(watch.CreateRequest{Start: []byte("a"), End: []byte("c"), PrevKV: true, Current: d.write("b"), Compacted: -1}, watch.AdmitAll)
	var later []func()
	d.Router.Start(&mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}},
		func(f func()) { later = append(later, f) }, func(*mvcc.Result, error) {})
	for d.settle(); len(later) > 0; later = later[1:] {
		later[0]()
		d.settle()
	}
	compacted := d.write("z")
	d.Compactor.Request(compacted)
	if d.MVCC.Pending() == 0 {
		t.Fatal("no large deletion waits to be written out")
	}
	for _, step := range []func() (bool, error){d.Materialiser.Step, d.Compactor.Step} {
		if more, err := step(); more || err != nil {
			t.Fatalf("step = %t, %v", more, err)
		}
	}
	d.settle()
	if got := d.events(w); len(got) != 2 || got[0].PrevKv == nil {
		t.Errorf("events: %v", got)
	}
	for range grace {
		d.Tick(grace)
	}
	d.settle()
	if got := d.MVCC.Forgotten(); got != compacted {
		t.Errorf("forgotten %d after the grace period, want %d", got, compacted)
	}
}
