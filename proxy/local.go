package proxy

import (
	"context"
)

// askOrLocal is for requests that etcd answers from a member's own state. It returns the result of ask, which goes
// to the sequencer, or that of local if contact is lost before ask has one.
func askOrLocal[T any](ctx context.Context, c Cluster, ask, local func(context.Context) (T, error)) (T, error) {
	if lost := c.ContactLost(); lost.Err() == nil {
		asking, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(lost, cancel)()
		if v, err := ask(asking); err == nil || lost.Err() == nil {
			return v, err
		}
	}
	return local(ctx)
}
