package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// revisionTimes implements proxy.Config.RevisionTimes. An earlier cluster version has none.
func (f *Frontend) revisionTimes(ctx context.Context, first int64) ([]byte, error) {
	if !feature.RevisionTimes.In(f.Version.Current()) {
		return nil, nil
	}
	result, err := ask(ctx, func(done func(*placementpb.TimesResult, error)) func() { return f.Client.Times(first, done) })
	return result.GetMarks(), err
}
