package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// toldEvents is what watchers are told.
type toldEvents struct{ events []string }

func (s *toldEvents) Applied(_ rangepb.FeedChunk, events []mvcc.Event) {
	for _, e := range events {
		s.events = append(s.events, fmt.Sprintf("%s@%d", e.Kv.Key, e.Revision))
	}
}

// TestShortageWhileALogIsApplied: an entry for which the engine must be read waits for the
// end of a shortage. Nothing that was applied before it is lost, writers and watchers hear of
// that, the log goes on, and the entry has its effects once.
func TestShortageWhileALogIsApplied(t *testing.T) {
	span := mvcc.Effect{Key: []byte("b"), End: []byte("e"), Tombstone: true, Count: 3}
	left, right := descriptor(1, "", "c", 2, 1), descriptor(2, "c", "", 1, 1)
	for _, tc := range []struct {
		name    string
		decided *placementpb.Decided
		events  string
		done    func(n *node) bool
	}{
		{
			"deletion of a span",
			&placementpb.Decided{RangeId: 1, MetaIndex: 9, Entry: &placementpb.Decided_Txn{Txn: &placementpb.DecidedTxn{
				Owner: owner(1), Effects: mvcc.AppendEffects(nil, []mvcc.Effect{span})}}},
			"[z@9 b@10 z@11]",
			func(n *node) bool { return n.keyValue("b") == nil },
		},
		{
			"split",
			&placementpb.Decided{RangeId: 1, MetaIndex: 9, Entry: &placementpb.Decided_Split{Split: &placementpb.DecidedSplit{
				Key: []byte("c"), Left: left, Right: right}}},
			"[z@9]",
			func(n *node) bool { return n.readers.Descriptor(2) != nil },
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var short atomic.Bool // the engine uses the disk from goroutines of its own
			var refused atomic.Int64
			told := &toldEvents{}
			link := &instantLink{next: 2}
			n := &node{tb: t, id: 1, link: link, events: told, disk: func(fs vfs.FS) vfs.FS {
				return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if !short.Load() || !strings.HasSuffix(op.Path, ".sst") || op.Kind != errorfs.OpFileReadAt && op.Kind != errorfs.OpOpen {
						return nil
					}
					refused.Add(1)
					return syscall.EMFILE
				}))
			}}
			link.node = n
			n.open()
			defer n.close()
			n.bootstrap(descriptor(1, "", "", 1, 1), 1)
			for _, k := range []string{"a", "b", "c", "d", "e", "f", "z"} {
				mustWrite(t, n.do(1, put(k, "1")))
			}
			if err := n.db.Flush(); err != nil {
				t.Fatal(err)
			}
			n.store.Post(1, &replica.Latch{Epoch: 1, Owner: owner(1), Spans: []mvcc.Access{{Start: []byte("b"), End: []byte("e"), Write: true}},
				Done: func(r rangepb.LatchAnswer) {
					if r.Err != nil {
						t.Error(r.Err)
					}
				}})
			n.settle()
			told.events = nil

			var answers []string
			write := func(epoch uint64) {
				n.store.Post(1, &replica.Write{Epoch: epoch, Req: put("z", "2"), Done: func(_ *mvcc.Result, r rangepb.WriteAnswer) {
					answers = append(answers, fmt.Sprint(r.Revision, r.Err))
				}})
			}
			write(1)
			n.run()
			tc.decided.Revision = link.next
			if tc.decided.GetSplit() == nil {
				link.next++
			} else {
				tc.decided.Revision--
			}
			n.store.Post(1, &placementpb.FromSequencer{Epoch: 1, Session: 1, Body: &placementpb.FromSequencer_Decided{Decided: tc.decided}})
			n.run()
			short.Store(true)
			for range 3 {
				n.settle()
				n.store.Tick()
			}
			if refused.Load() == 0 || tc.done(n) || !slices.Equal(answers, []string{"9 <nil>"}) || fmt.Sprint(told.events) != "[z@9]" {
				t.Fatalf("%d reads refused, answers %v, events %v", refused.Load(), answers, told.events)
			}
			if tc.decided.GetSplit() == nil {
				write(1) // its entry is in the batch of a round that tries again
				n.store.Tick()
				n.settle()
			}
			short.Store(false)
			n.store.Tick()
			n.settle()
			if !tc.done(n) || fmt.Sprint(told.events) != tc.events {
				t.Errorf("answers %v, events %v", answers, told.events)
			}
			view, err := n.mvcc.View(newest)
			if err != nil {
				t.Fatal(err)
			}
			defer view.Close()
			want := int64(7)
			if tc.decided.GetSplit() == nil {
				want = 4
			}
			if got, err := view.Count([]byte("a"), nil); got != want || err != nil {
				t.Errorf("%d keys, %v", got, err)
			}
		})
	}
}
