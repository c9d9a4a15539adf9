package snapshot

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// While a snapshot is sent, its range may split, and the sender may lose the right half or get a snapshot
// of it. Both excise versions that the stream has yet to send.
func TestStreamOutlivesAnExciseOfItsVersions(t *testing.T) {
	right := descriptor(2, 2, "m", "")
	for name, excise := range map[string]func(t *testing.T, sender *node){
		"removal": func(t *testing.T, sender *node) {
			tombstone := replica.Tombstone{RangeID: right.RangeId, MinReplicaID: 3}
			must(t, sender.incoming("removal").Remove(sender.db, sender.store, tombstone, &rangepb.Span{Start: right.Start}))
		},
		"snapshot": func(t *testing.T, sender *node) {
			leader := newNode(t, 2)
			leader.begin(right, 4)
			leader.write(right.RangeId, 5, put("y", "later", 0))
			sender.install(leader, right.RangeId)
		},
	} {
		t.Run(name, func(t *testing.T) {
			sender, receiver := newNode(t, 1), newNode(t, 2)
			sender.begin(descriptor(1, 1, "", ""), 1)
			sender.write(1, 2, put("a", "left", 0))
			sender.write(1, 3, put("x", "right", 0))
			want := sender.observe(rangepb.Span{}, 2, 3)

			src, err := NewSource(sender.db, 1, sender.message(1))
			must(t, err)
			defer func() { must(t, src.Close()) }()
			excise(t, sender)
			must(t, sender.db.Flush()) // An excise of rows in a memtable reaches older views only with the flush.
			in := receiver.incoming("in")
			for !in.Done() {
				chunk, _, err := src.Next(nil)
				must(t, err)
				must(t, in.Take(chunk))
			}
			must(t, in.Install(receiver.db, receiver.store, receiver.ownRows(in)))
			if got := receiver.observe(rangepb.Span{}, 2, 3); got != want {
				t.Errorf("the receiver has\n%swant\n%s", got, want)
			}
		})
	}
}
