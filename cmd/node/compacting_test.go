package node

import (
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proxy/watch"
)

// events returns the events that a watch was sent, with previous values if it wants them.
func (d *drivenCore) events(w *watch.Client) (all []*mvccpb.Event) {
	d.t.Helper()
	for _, r := range d.take(w) {
		events, err := r.Events(watch.ReadPrevious(d.Cluster.history.Previous))
		if err != nil || r.Canceled {
			d.t.Fatalf("the watch ends: %+v, %v", r, err)
		}
		all = append(all, events...)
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
	w.Create(watch.CreateRequest{Start: []byte("a"), StartRevision: compacted, PrevKV: true, Current: current, Compacted: compacted})
	d.settle()
	if got := d.events(w); len(got) != 2 || got[0].PrevKv != nil || got[1].PrevKv == nil {
		t.Errorf("events: %v", got)
	}
}
