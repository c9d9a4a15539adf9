// Package load receives a source's snapshot, and brings a follower to its revision with the same history, leases and
// users (DESIGN.md). It never changes a copy that contradicts the snapshot, and does not hold the data in memory.
package load

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var (
	// ErrOldSnapshot means that the follower is ahead of the snapshot. The member that sent it may
	// lag, or the source was restored.
	ErrOldSnapshot = errors.New("the source's snapshot is older than this cluster's copy")
	// ErrLostWrites means that the follower has writes which the forced promotion of its source
	// lost. An error that wraps it also wraps ErrDiverged.
	ErrLostWrites = errors.New("this cluster has writes that the forced promotion lost: " +
		"keep it to salvage them, and follow from an empty cluster")
)

// LossError means that a load would replace keys which a restored source may never have had. It matches ErrDiverged.
type LossError struct {
	Keys  int64
	First []byte
}

func (e *LossError) Error() string {
	return fmt.Sprintf("the source was restored, and a load would delete or overwrite %s of this copy, beginning with %.200q", risk.Amount(e.Keys, "key"), e.First)
}

func (*LossError) Unwrap() error { return ingest.ErrDiverged }

// Writer is the part of ingest.Writer that a load uses.
type Writer interface {
	Revision() int64
	Read(t *background.Task) (*placementpb.FollowResult, error)
	View(t *background.Task, spans []mvcc.Access, eval func(mvcc.View) error) error
	Ingest(t *background.Task, in *placementpb.Ingest) error
	ApplyVersions(t *background.Task, versions []mvcc.Version, through int64) error
	Leases(t *background.Task) (all []ingest.Lease, asOf int64, err error)
	SetLeases(t *background.Task, leases []ingest.Lease) error
	DropLeases(t *background.Task, ids []int64, asOf int64) error
}

// Load brings a follower to the state of a snapshot, from any earlier state of the same source or
// from an interrupted Load. It compares all of the follower's keys with the snapshot before it
// changes anything. Errors: ErrOldSnapshot, ErrDiverged, ErrLostWrites, *LossError,
// scratch.ErrNoSpace, and those of w and of opts.CheckSpace.
func Load(t *background.Task, w Writer, s *Snapshot, opts Options) error {
	return loadThrough(t, w, s, s.Revision, opts)
}

// loadThrough is Load, but stops at a revision. Below the snapshot's, it leaves the follower as an interruption would.
func loadThrough(t *background.Task, w Writer, s *Snapshot, through int64, opts Options) error {
	status, err := w.Read(t)
	if err != nil {
		return err
	}
	applied, until := w.Revision(), status.State.GetIncompleteUntil()
	interrupted := applied < until
	switch {
	case s.Revision < applied:
		return fmt.Errorf("%w: its revision is %d, and this cluster has %d", ErrOldSnapshot, s.Revision, applied)
	case interrupted && s.Compacted < until:
		return fmt.Errorf("%w: it is compacted at %d, and the snapshot of the interrupted load at %d", ErrOldSnapshot, s.Compacted, until)
	}
	p := &plan{sorter: opts.newSorter(), through: through}
	defer p.sorter.Close() // Only scratch space is at stake.
	c := &comparison{snapshot: s, plan: p, applied: applied, interrupted: interrupted, compacted: mvcc.UniformThresholds(s.Compacted)}
	c.tenants = placementpb.NewTenantSet(s.Auth.State.GetTenants())
	// An unfinished load that was not floored may have left placeholders in any key.
	floored := len(s.Floors) > 0 && (until == 0 || until == status.State.GetFlooredTo() && until <= s.Compacted)
	set := tenancy.FloorsFromList(s.Floors, c.tenants)
	if floored {
		c.compacted = mvcc.MinThresholds(c.compacted, set.ByKey(c.tenants))
	}
	if err := c.run(t, w, opts); err != nil {
		return opts.Explain(err)
	}
	if restored := s.Lineage == Restored || s.Lineage == Unsuspected && c.outcounted; restored && c.replaced.Keys > 0 {
		return &c.replaced
	}
	if needed := c.newer.compressedBytes(); needed > 0 && opts.CheckSpace != nil {
		if err := opts.CheckSpace(needed); err != nil {
			return err
		}
	}
	complete := through == s.Revision
	if !complete && through <= applied {
		return nil
	}

	// Users come first, so that the data is never less protected than at the source.
	if s.Auth.State != nil {
		if err := w.Ingest(t, &placementpb.Ingest{Auth: s.Auth.State}); err != nil {
			return err
		}
	}
	if applied < s.Compacted { // The history is about to get placeholders, so nothing is served until they are compacted.
		if err := w.Ingest(t, &placementpb.Ingest{IncompleteUntil: s.Compacted, Floored: floored}); err != nil {
			return err
		}
	}
	if len(s.Leases) > 0 {
		if err := w.SetLeases(t, s.Leases); err != nil {
			return err
		}
	}
	if err := opts.During(t.Context(), Applying, c.appliedBytes, func(step Step) error { return replay(t, w, s, p, opts.BatchLimit(), step) }); err != nil || !complete {
		return opts.Explain(err)
	}
	if err := dropEndedLeases(t, w, s.Leases); err != nil {
		return err
	}
	if floored {
		if done, err := setFloors(t, w, set, c.tenants); done || err != nil {
			return err
		}
	}
	compacted := s.Compacted
	if until != 0 {
		compacted = max(compacted, until)
	}
	if compacted < 0 {
		return nil
	}
	return w.Ingest(t, &placementpb.Ingest{Compact: compacted})
}

// setFloors compacts each key at its floor, and reports whether the sequencer has ended the load with that.
// It has not if it cannot take all floors.
func setFloors(t *background.Task, w Writer, set tenancy.Floors, tenants *placementpb.TenantSet) (done bool, _ error) {
	if err := w.Ingest(t, &placementpb.Ingest{Floors: set.List(tenants), Compact: max(set.Current.Lowest(tenants), 0)}); err != nil {
		return false, err
	}
	status, err := w.Read(t)
	return status.GetState().GetIncompleteUntil() == 0, err
}

// dropEndedLeases removes the leases that the snapshot lacks: older ones of the follower, and
// those that only its history names.
func dropEndedLeases(t *background.Task, w Writer, current []ingest.Lease) error {
	all, asOf, err := w.Leases(t)
	if err != nil {
		return err
	}
	keep := make([]int64, len(current))
	for i, l := range current {
		keep[i] = l.ID
	}
	slices.Sort(keep)
	return w.DropLeases(t, ingest.Unlisted(all, keep), asOf)
}
