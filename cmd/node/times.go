package node

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// revisionTimes implements proxy.Config.RevisionTimes.
func (f *Frontend) revisionTimes(ctx context.Context, first int64) ([]byte, error) {
	result, err := ask(ctx, func(done func(*placementpb.TimesResult, error)) func() { return f.Client.Times(first, done) })
	return result.GetMarks(), err
}
