package admin

import (
	"context"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// emptyRevision is that of a cluster that was never written.
const emptyRevision = 1

// checkReplicaTarget refuses a target that deletes all but one copy of the data, unless that is accepted.
func (s *settingsService) checkReplicaTarget(ctx context.Context, replicas uint32, accepted bool) error {
	if replicas != 1 || accepted {
		return nil
	}
	result, err := s.planner.ask(ctx, &placementpb.PlacementRequest{})
	if err != nil {
		return err
	}
	copies := min(int(result.Status.GetReplicas()), len(result.Status.GetStores()))
	if copies <= 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	revision, err := s.router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return s.access.Status(err)
	}
	return risk.Check(risk.New(risk.AllowSingleCopy, revision <= emptyRevision,
		"replicas=1 deletes all but one of the %d copies of %s, so the failure of any one disk loses keys; keep 3 replicas, or have a backup",
		copies, mebibytes(int64(result.Status.GetBytes()))))
}
