package snapshot

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// A crash leaves the whole replica or its tombstone alone, and the other range as it was.
func TestCrashDuringRemoval(t *testing.T) {
	left, right := rangepb.Span{End: []byte("m")}, rangepb.Span{Start: []byte("m")}
	state := func(n *node, group uint64, span rangepb.Span) string {
		return n.rows(durable.GroupKey(group, 0), durable.GroupKey(group+1, 0)) + n.versions(span) + n.observe(span, 2, 40, 1, 2)
	}
	for _, at := range []string{"synced", "ingested", "finished"} {
		for _, percent := range []int{0, 50, 100} {
			t.Run(fmt.Sprintf("%s/%d", at, percent), func(t *testing.T) {
				a, b := pair(t)
				whole, other, nothing := state(b, 1, left), state(b, 2, right), state(newNode(t, 2), 1, left)
				check := func(minID uint64, want string) {
					t.Helper()
					if got, err := replica.ReadTombstone(b.db, 1); err != nil || got.MinReplicaID != minID {
						t.Errorf("tombstone %+v, %v, want %d", got, err, minID)
					}
					if got := state(b, 1, left) + state(b, 2, right); got != want+other {
						t.Errorf("the node has\n%swant\n%s", got, want+other)
					}
				}
				var crashed *vfs.MemFS
				in := b.incoming("removal")
				in.step = func(step string) {
					if step == at {
						crashed = b.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(1, 1))})
					}
				}
				tombstone := replica.Tombstone{RangeID: 1, MinReplicaID: 3}
				must(t, in.Remove(b.db, b.store, tombstone, &left))
				check(3, nothing)
				must(t, b.db.Close())
				b.fs = crashed
				b.open()
				if at == "synced" {
					check(0, whole)
					must(t, b.incoming("again").Remove(b.db, b.store, tombstone, &left))
				}
				check(3, nothing)
				must(t, b.incoming("lower").Remove(b.db, b.store, replica.Tombstone{RangeID: 1, MinReplicaID: 2}, &left))
				check(3, nothing)
				b.compact(30) // over events whose versions are gone
				b.install(a, 1)
				same(t, a, b, 1, 30, 120, 1, 2)
			})
		}
	}
}
