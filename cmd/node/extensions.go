package node

import (
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// The store finds out at run time which items have a caller that waits for an answer.
var _ = []store.Refuser{
	(*deposit.Request)(nil), raftgroup.Received{}, (*replica.AskStatus)(nil), (*replica.Latch)(nil),
	replica.Stop{}, (*replica.Transfer)(nil), (*replica.Write)(nil),
}
