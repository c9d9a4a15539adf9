package past

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Dates is the part of the service that scheduled backups use. It checks no permission.
type Dates struct {
	adminpb.UnimplementedPastServer
	Cluster Cluster
	// Timeout bounds the wait for the sequencer.
	Timeout time.Duration
	// Status returns the gRPC status for an error.
	Status func(error) error
}

// DescribePast returns only the date and the marks.
func (d Dates) DescribePast(ctx context.Context, r *adminpb.DescribePastRequest) (*adminpb.DescribePastResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	marks, err := d.Cluster.RevisionTimes(ctx, r.FirstDated)
	if err != nil {
		return nil, d.Status(err)
	}
	return &adminpb.DescribePastResponse{Marks: marks, UnixMs: d.Cluster.Now().UnixMilli()}, nil
}
