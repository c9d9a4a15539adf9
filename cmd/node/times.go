package node

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// RevisionTimes implements proxy.Cluster.
func (p placementAdmin) RevisionTimes(ctx context.Context, first int64) ([]byte, error) {
	result, err := ask(ctx, func(done func(*placementpb.TimesResult, error)) func() { return p.Client.Times(first, done) })
	return result.GetMarks(), err
}
