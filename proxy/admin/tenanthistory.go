package admin

import (
	"context"
	"errors"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// historyQuota returns the fields that are present, or nil if none is.
func historyQuota(q *adminpb.HistoryQuota) *placementpb.HistoryQuota {
	if q == nil || q.Bytes == nil && q.Refuse == nil {
		return nil
	}
	return &placementpb.HistoryQuota{Bytes: q.Bytes, Refuse: q.Refuse}
}

// measureHistory estimates the sizes of tenants within half of the caller's time.
func measureHistory(ctx context.Context, h *usage.Cluster, tenants []*placementpb.Tenant) (sizes []usage.Result) {
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	background.Run(ctx, func(t *background.Task) { sizes = h.Sizes(t, tenants) })
	return sizes
}

// addSizes gives the tenants their sizes.
func addSizes(ctx context.Context, h *usage.Cluster, described []*adminpb.Tenant) {
	var tenants []*placementpb.Tenant
	var present []*adminpb.Tenant
	for _, d := range described {
		if t := h.Tenants().ByID(d.Id); t != nil {
			tenants, present = append(tenants, t), append(present, d)
		}
	}
	for i, s := range measureHistory(ctx, h, tenants) {
		present[i].Size = &adminpb.TenantSize{LiveBytes: s.Live, HistoryBytes: s.History, UnfreedBytes: s.Unfreed, Incomplete: s.Incomplete}
	}
}

// retryPause is the time that a server gets to learn of a split or a new sequencer.
const retryPause = 50 * time.Millisecond

// tenantHistoryService compacts the history of tenants.
type tenantHistoryService struct {
	access  Access
	router  confirmer
	history *usage.Cluster
}

// CompactTenants compacts one tenant, or all. If a range does not answer, it compacts what it can and fails.
func (s *tenantHistoryService) CompactTenants(ctx context.Context, r *adminpb.CompactTenantsRequest) (*adminpb.CompactTenantsResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.All == (r.Name != "") {
		return nil, status.Error(codes.InvalidArgument, "hawser: name one tenant, or ask for all")
	}
	var incomplete []string
	err := s.access.AsRoot(ctx, func(permit uint64) error {
		newest, err := s.router.Confirm(ctx, permit)
		if err != nil {
			return err
		}
		tenants := s.history.Tenants().All()
		if !r.All {
			named := s.history.Tenants().ByName(r.Name)
			if named == nil {
				return noTenant(r.Name)
			}
			tenants = []*placementpb.Tenant{named}
		}
		background.Run(ctx, func(t *background.Task) {
			var floors []*placementpb.Floor
			floors, incomplete, err = s.newestFloors(t, tenants, newest)
			if err == nil && len(floors) > 0 {
				err = s.history.Compact(t, permit, floors)
			}
		})
		return err
	})
	if err == nil && len(incomplete) > 0 {
		return nil, status.Errorf(codes.Unavailable, "hawser: %d of the tenants, such as %q, may keep some history because a range did not answer; see `hawser cluster status`",
			len(incomplete), incomplete[0])
	}
	return &adminpb.CompactTenantsResponse{}, s.access.Status(err)
}

// newestFloors returns the floors that discard all history of tenants. These are their last changes, so that
// an idle tenant's watch still resumes.
// incomplete names the tenants whose last change may be later.
func (s *tenantHistoryService) newestFloors(t *background.Task, tenants []*placementpb.Tenant, newest int64) (floors []*placementpb.Floor, incomplete []string, err error) {
	cutoffs := make([]usage.Cutoff, len(tenants))
	for i, tenant := range tenants {
		cutoffs[i] = usage.Cutoff{Tenant: tenant, Revision: newest, Enough: math.MaxInt64}
	}
	var changes []usage.Result
	for again := true; again; {
		changes, err = s.history.LastChanges(t, cutoffs)
		again = errors.Is(err, usage.ErrNoAnswer) && t.Sleep(retryPause)
	}
	if t.Stopped() {
		return nil, nil, t.Context().Err()
	}
	for i, c := range changes {
		if c.Incomplete {
			incomplete = append(incomplete, tenants[i].Name)
		}
		if c.LastChange > 0 {
			floors = append(floors, &placementpb.Floor{Tenant: tenants[i].Id, Revision: c.LastChange})
		}
	}
	return floors, incomplete, err
}
