package recovery

import (
	"context"
	"math"
	"testing"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// The meta log has a transaction with the left range's effects, and a reference to the right one's deposit.
func TestDecisionCountsOnlyWithItsDeposit(t *testing.T) {
	const decided = 10
	put := func(key string) []byte {
		return mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte(key), Version: 1}})
	}
	made := &deposit.Deposit{Owner: deposit.Owner{Node: 1, Session: 1, Number: 1}, Epoch: 1, Effects: put("y")}
	reference := deposit.Reference{Owner: made.Owner, Span: rangepb.Span{Start: []byte("y"), End: []byte("z")}}.Encode()
	for name, c := range map[string]struct {
		log  []replica.LoggedCommand
		end  int64
		keys string
	}{
		"lost": {nil, decided - 1, ""},
		// A deposed leader has resolved the revision without the transaction.
		"lost and passed":      {[]replica.LoggedCommand{{Revision: decided + 1}}, decided - 1, ""},
		"deposited and passed": {[]replica.LoggedCommand{{Deposit: made.Append(nil)}, {Revision: decided + 1}}, decided, "ay"},
		"deposited":            {[]replica.LoggedCommand{{Deposit: made.Append(nil)}}, decided, "ay"},
		"logged":               {[]replica.LoggedCommand{{Deposit: made.Append(nil)}, {Revision: decided, Effects: reference, MetaIndex: 1}}, decided, "ay"},
	} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
		x, y := cluster.Ranges[0], cluster.Ranges[1]
		s := survivorAt(t, 1, cluster, decided-1, x, y)
		check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: x.Epoch, Revision: decided, Effects: put("a"), MetaIndex: 1}, false))
		for _, command := range c.log {
			command.Epoch = y.Epoch
			check(t, s.replicas[1].take(&command, false))
		}
		e, err := gather([]*survivor{s}, t.Errorf)
		check(t, err)
		e.unknownTxn = math.MaxInt64 // The meta log has it.
		e.meta.txns = []*placementpb.Transaction{{Revision: decided, Participants: []*placementpb.Participant{
			{RangeId: x.RangeId, Effects: put("a")}, {RangeId: y.RangeId, Effects: reference},
		}}}
		e.meta.lastIndex = max(e.meta.lastIndex, 1)
		check(t, e.readTransactions())
		e.stopBeforeLostDeposits()
		end, proven, err := e.prefix()
		check(t, err)
		keys := ""
		for _, p := range e.pieces {
			err := e.scan(context.Background(), p, end, func(int64) {}, func(v *mvcc.Version) error { keys += string(v.Key); return nil })
			check(t, err)
		}
		if end != c.end || proven != c.end || keys != c.keys {
			t.Errorf("%s: the prefix ends at %d, is proven to %d and has %q; want %d and %q", name, end, proven, keys, c.end, c.keys)
		}
	}
}
