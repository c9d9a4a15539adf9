package usage

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	lastChange = placementpb.MeasureHistoryRequest_METHOD_LAST_CHANGE
	bound      = placementpb.MeasureHistoryRequest_METHOD_BOUND
	exact      = placementpb.MeasureHistoryRequest_METHOD_EXACT
	estimate   = placementpb.MeasureHistoryRequest_METHOD_ESTIMATE
)

// ErrNoAnswer means that the sequencer has not confirmed the ranges and floors in time.
var ErrNoAnswer = errors.New("history: the sequencer does not answer")

// Cluster is a server's way to the meters of all members. Its fields are required. A nil tenant
// stands for the keys outside all tenants. It is safe for concurrent use.
type Cluster struct {
	Survey
	// Meter is this node's. A standalone proxy has no replica, and never asks its own.
	Meter *Meter
	// Tenants and Floors are as the server knows them.
	Tenants func() *placementpb.TenantSet
	Floors  func() placementpb.Floors
	// Holds returns those that keep history below a floor.
	Holds func() []*placementpb.Hold
	// ReadOnly reports whether this cluster follows another, which enforces the history quotas.
	ReadOnly func() bool
	// Raise asks the sequencer to raise floors. mvcc.ErrCompacted means that none rose.
	Raise func(t *background.Task, permit uint64, floors []*placementpb.Floor) error
}

// Cutoff asks for a tenant's last change at or below a revision. If the tenant has changed since,
// any change above Enough will do.
type Cutoff struct {
	Tenant           *placementpb.Tenant
	Revision, Enough int64
}

// Result is the sum of what the ranges say about a tenant's versions.
type Result struct {
	// LastChange is the revision of a change above the tenant's floor, or 0. It never passes the last one.
	LastChange int64
	// The bytes are those in one replica of each range, before compression. History is what a compaction would free.
	// Unfreed is compacted, and still stored.
	Live, History, Unfreed int64
	// Incomplete says that a range did not answer, or only from a replica that is behind. It may have a later change.
	Incomplete bool

	steps []step
}

// LastChanges answers cut-offs, without sizes.
func (c *Cluster) LastChanges(t *background.Task, cutoffs []Cutoff) ([]Result, error) {
	return c.survey(t, lastChange, cutoffs)
}

// Sizes estimates the sizes of tenants. It needs no quorum.
func (c *Cluster) Sizes(t *background.Task, tenants []*placementpb.Tenant) []Result {
	results, _ := c.survey(t, estimate, whole(tenants)) // an error leaves them incomplete
	return results
}

// whole returns the subjects of a survey that has no cut-offs.
func whole(tenants []*placementpb.Tenant) []Cutoff {
	subjects := make([]Cutoff, len(tenants))
	for i, tenant := range tenants {
		subjects[i].Tenant = tenant
	}
	return subjects
}

// Compact raises those of the floors that can rise.
func (c *Cluster) Compact(t *background.Task, permit uint64, floors []*placementpb.Floor) error {
	err := c.Raise(t, permit, floors)
	if errors.Is(err, mvcc.ErrCompacted) {
		return nil
	}
	return err
}
