package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestPendingBumpSurvivesAFailoverAfterAnyEntry(t *testing.T) {
	const now = 1_800_000_000_000
	basis := clock.Marks{{UnixMs: now - 1000, Revision: 9}}
	for _, handsOver := range []bool{false, true} {
		for applied := range 5 {
			state, first := meta.New(), meta.NewBootstrap(1, nil, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})
			if _, err := state.Apply(0, 0, &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Bootstrap{Bootstrap: first}}); err != nil {
				t.Fatal(err)
			}
			state.Bound, state.Compacted, state.BumpPending = 10, 10, true
			state.BumpBasis = string(basis.Encode())
			s := New(Config{UnixMillis: func() int64 { return now }, NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) }})
			var index uint64
			var log []*placementpb.MetaCommand
			apply := func(term uint64, limit int) {
				for range limit {
					if log = s.proposals.send(log); len(log) == 0 {
						return
					}
					if s.Serving() && state.BumpPending {
						t.Fatal("the sequencer serves before the bump")
					}
					index++
					if _, err := state.Apply(index, term, log[0]); err != nil {
						t.Fatal(err)
					}
					s.Applied(index, log[0])
					log = log[1:]
				}
			}
			s.Lead(1, state)
			apply(1, applied)
			if handsOver {
				s.HandOver()
				apply(1, 10)
			}
			log = nil
			s.Lead(2, state)
			apply(2, 10)
			want := bump.Revision(10, basis, now)
			if !s.Serving() || state.BumpPending || state.BumpBasis != "" || state.Compacted < want || state.Compacted > want+1 || s.bound.revision() < state.Compacted {
				t.Errorf("after %d entries: serving %v at revision %d, and the state is %+v", applied, s.Serving(), s.bound.revision(), state.Header)
			}
		}
	}
}
