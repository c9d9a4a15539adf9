package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// RevisionTimes implements proxy.Cluster.
func (p placementAdmin) RevisionTimes(ctx context.Context, first int64) ([]byte, error) {
	result, err := ask(ctx, func(done func(*placementpb.TimesResult, error)) func() { return p.Client.Times(first, done) })
	return result.GetMarks(), err
}

// revisionDates returns the dates of all revisions, the last of which is the present. A refusal has none.
func (f *Frontend) revisionDates(t *background.Task) (clock.Marks, error) {
	result, err := background.Await(t, f.cfg.Router.RequestTimeout, func(done func(*placementpb.TimesResult, error)) func() { return f.Client.Times(0, done) })
	if err != nil {
		return nil, err
	}
	return clock.DecodeMarks(result.Marks)
}
