package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Fallback is for requests that etcd answers from a member's own state. They go to the
// sequencer, and are answered locally when it cannot be reached. The zero value never does so.
type Fallback struct {
	// Lost returns a context that ends when the node loses contact with the sequencer.
	Lost func() context.Context
	// Leases returns the leases that the node knows; !ok if it keeps none.
	Leases func() (ids []int64, ok bool)
	// Listed, unless nil, replaces Leases, and adds their tenants. It returns nil if the node keeps none.
	Listed func() *placementpb.LeaseListed
}

func (f Fallback) listLeases() *placementpb.LeaseListed {
	if f.Listed != nil {
		return f.Listed()
	}
	if ids, ok := f.Leases(); ok {
		return &placementpb.LeaseListed{Leases: ids}
	}
	return nil
}

// askOrLocal returns the result of ask, or of local if contact is lost before ask has one.
func askOrLocal[T any](ctx context.Context, f Fallback, ask, local func(context.Context) (T, error)) (T, error) {
	if f.Lost == nil {
		return ask(ctx)
	}
	if lost := f.Lost(); lost.Err() == nil {
		asking, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(lost, cancel)()
		if v, err := ask(asking); err == nil || lost.Err() == nil {
			return v, err
		}
	}
	return local(ctx)
}
