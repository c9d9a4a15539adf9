// Package recovery finds the newest consistent state in the data of a cluster's surviving nodes. It
// only reads them. See DESIGN.md.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// UnknownLeaseTTL is given to a lease that only its keys name, in seconds.
const UnknownLeaseTTL = 60

// Options configure a plan.
type Options struct {
	risk.Consent
	// Due, unless 0, is the newest revision that running survivors held when the operation began. Later
	// changes are concurrent with it, so dropping them loses nothing.
	Due int64
	// CheckFirst has NewPlan refuse a missing source at once, without reading the keys for further risks.
	CheckFirst bool
}

// Plan says what a recovery keeps and loses.
type Plan struct {
	ClusterID uint64
	// Revision is the last one that is kept, and Newest the last one that a survivor holds.
	Revision, Newest int64
	// Proven is the revision up to which the state is shown to be a prefix of history, apart from
	// lost spans. Transactions above it may be torn.
	Proven int64
	// Consistent is the end of the prefix, and Compacted the oldest revision that every source can
	// still read. If that is higher, no prefix is left.
	Consistent, Compacted int64
	// Dropped counts the changes that survivors hold above Revision, and LostChanges those of them that
	// may have been acknowledged.
	Dropped, LostChanges int64
	// Unacknowledged are revisions that no client has seen succeed, ascending.
	Unacknowledged []int64
	// Keys and Bytes measure the recovered state.
	Keys, Bytes int64
	// Leases counts the leases, and UnknownLeases those of them that get UnknownLeaseTTL.
	Leases, UnknownLeases int
	// ExposedUsers might read keys that they never had access to. The empty name stands for all clients.
	ExposedUsers []string
	// MetaDir is the source of users, roles and leases. MetaCurrent is true if it has all changes.
	MetaDir     string
	MetaCurrent bool
	// Absent are the members whose directories were not given.
	Absent   []*placementpb.Node
	Spans    []Span
	Warnings []string

	options  Options
	evidence *evidence
	// readAt is the revision at which the pieces are read, and lastKept that of the newest change up to there.
	readAt, lastKept int64
	// exposed users need consent, and assumed ones get a warning.
	exposed, assumed access.ExposureReport
	// ttls and leaseTenants are by the IDs of leases.
	ttls         map[int64]int64
	leaseTenants map[int64]uint64
	// dangling is as in backup.Source.
	dangling map[int64]bool
}

// Span is a part of the keyspace and its source.
type Span struct {
	rangepb.Span
	// Dir is empty if the span is lost.
	Dir     string
	RangeID uint64
	// Resolved is the last revision that the source has. Limiting is true if the span cannot show
	// that it is complete above Plan.Consistent.
	Resolved int64
	Limiting bool
}

// NewPlan reads all data that the recovery would use. The survivors must stay open while the plan is
// in use.
func NewPlan(ctx context.Context, from []Survivor, opts Options) (*Plan, error) {
	if len(from) == 0 {
		return nil, errors.New("give at least one data directory")
	}
	// The order of the arguments must not change the result.
	from = slices.SortedFunc(slices.Values(from), func(a, b Survivor) int { return cmp.Compare(a.NodeID, b.NodeID) })
	var warnings []string
	warn := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(warnings, text) {
			warnings = append(warnings, text)
		}
	}
	var survivors []*survivor
	for i, one := range from {
		switch {
		case one.ClusterID != from[0].ClusterID:
			return nil, fmt.Errorf("%s belongs to cluster %x and %s to cluster %x: give directories of one cluster",
				from[0].Dir, from[0].ClusterID, one.Dir, one.ClusterID)
		case i > 0 && one.NodeID == from[i-1].NodeID:
			return nil, fmt.Errorf("%s and %s are both of member %x: give only the newer one", from[i-1].Dir, one.Dir, one.NodeID)
		}
		s, err := readSurvivor(one, warn)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		survivors = append(survivors, s)
	}
	for {
		e, err := gather(survivors, warn)
		if err != nil {
			return nil, err
		}
		p := &Plan{ClusterID: from[0].ClusterID, options: opts, evidence: e}
		if err := p.chooseRevision(); err != nil {
			return nil, err
		}
		if err := p.checkLoaded(); err != nil {
			return nil, err
		}
		if err := risk.Check(p.sourceRisks()...); err != nil && opts.CheckFirst {
			return nil, err
		}
		failed, err := p.measure(ctx)
		if err == nil {
			if len(p.assumed) > 0 {
				warn("the data of an earlier release cannot prove that keys and users are from one moment; if access changed shortly before the loss, check %v", p.assumed)
			}
			p.Warnings = warnings
			return p, nil
		}
		if !errors.As(err, new(readError)) || shortage.Is(err) {
			return nil, err
		}
		s := failed.source.on
		for _, r := range s.replicas {
			if r.applied.Span().Covers(failed.Span) {
				r.unreadable = true
				warn("%s: the replica of range %d is damaged and is not used: %v", s.Dir, r.applied.RangeId, err)
			}
		}
	}
}

func (p *Plan) chooseRevision() (err error) {
	e := p.evidence
	if p.Consistent, p.Proven, err = e.prefix(); err != nil {
		return err
	}
	p.Revision, p.Newest, p.Compacted = p.Consistent, e.newest, e.floor
	p.Unacknowledged, p.readAt = e.abandoned(), p.Consistent
	if p.options.KeepNewest {
		p.Revision, p.readAt = p.Newest, math.MaxInt64
	}
	p.MetaDir, p.MetaCurrent = e.meta.on.Dir, e.meta.hasQuorum
	for _, n := range e.meta.state.Members().Nodes {
		if !slices.ContainsFunc(e.survivors, func(s *survivor) bool { return s.NodeID == n.NodeId }) {
			p.Absent = append(p.Absent, n)
		}
	}
	for _, piece := range e.pieces {
		span := Span{Span: piece.Span, RangeID: piece.rangeID, Resolved: piece.resolved}
		if piece.source != nil {
			span.Dir, span.Limiting = piece.source.on.Dir, p.Consistent < p.Newest && piece.reach(p.Consistent, true) == p.Consistent
		} else if n := len(p.Spans); n > 0 && p.Spans[n-1].Dir == "" {
			p.Spans[n-1].End = piece.End
			continue
		}
		p.Spans = append(p.Spans, span)
	}
	return nil
}

// measure reads the state once, and finds who may read it. After an error it returns the piece that it was reading.
func (p *Plan) measure(ctx context.Context) (*piece, error) {
	p.ttls, p.leaseTenants = map[int64]int64{}, map[int64]uint64{}
	state := p.evidence.meta.state
	state.EachLease(func(id int64, l *meta.Lease) { p.ttls[id], p.leaseTenants[id] = l.TTL, l.Tenant })
	unknown, leases := tenancy.UsesLease{}, newLeaseAudit(p)
	p.dangling = map[int64]bool{}
	audit := newAccessAudit(p)
	for _, piece := range p.evidence.pieces {
		audit.beginPiece(piece)
		droppedBefore := p.Dropped
		err := p.evidence.scan(ctx, piece, p.readAt, p.count, func(v *mvcc.Version) error {
			audit.visit(v)
			p.Keys++
			p.Bytes += int64(len(v.Key) + len(v.Value))
			_, known := p.ttls[v.Lease]
			switch {
			case known || v.Lease == 0:
			case leases.dangles(piece, v):
				p.dangling[v.Lease] = true
			default:
				unknown.Add(v.Lease, v.Key)
			}
			return nil
		})
		if err != nil {
			return piece, err
		}
		if p.Dropped > droppedBefore {
			maps.Copy(audit.exposed, audit.ifDropped)
		}
	}
	// In any order: they go into a map.
	for id, prefix := range unknown {
		p.ttls[id], p.leaseTenants[id] = UnknownLeaseTTL, tenancy.PresumedLeaseOwner(state.Auth().Tenants(), id, prefix)
	}
	p.UnknownLeases = len(unknown)
	p.Leases, p.exposed, p.assumed = len(p.ttls), audit.exposed, audit.assumed
	p.ExposedUsers = p.exposed.Users()
	return nil, nil
}

// count takes the revision of a change that a survivor holds.
func (p *Plan) count(revision int64) {
	if revision <= p.readAt {
		p.lastKept = max(p.lastKept, revision)
		return
	}
	p.Dropped++
	if _, harmless := slices.BinarySearch(p.Unacknowledged, revision); !harmless {
		p.LostChanges++
	}
}

// Lost returns the spans of which no survivor has a replica.
func (p *Plan) Lost() []Span {
	return slices.DeleteFunc(slices.Clone(p.Spans), func(s Span) bool { return s.Dir != "" })
}

// State returns the recovered state, at a revision that no survivor knows to have been exceeded. It has no history,
// and its Close does nothing.
func (p *Plan) State(ctx context.Context) (*backup.Source, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	e := p.evidence
	revision := max(p.Newest, e.meta.state.Bound)
	for _, survivor := range e.survivors {
		revision = max(revision, survivor.cut)
	}
	s := &backup.Source{
		Revision: revision, Compacted: revision, Leases: p.ttls, LeaseTenants: p.leaseTenants, Bytes: p.Bytes, Close: func() error { return nil },
		Auth: e.meta.state.Auth(), Configuration: backup.NewConfiguration(e.meta.state.Members(), e.meta.state.Policy(), e.meta.manualBoundaries()),
		Dates: e.meta.state.Times, Dangling: p.dangling,
	}
	s.Each = func(visit func(*mvcc.Version) error) error {
		for _, piece := range e.pieces {
			if err := e.scan(ctx, piece, p.readAt, func(int64) {}, visit); err != nil {
				return err
			}
		}
		return nil
	}
	return s, nil
}
