package node

import (
	"cmp"
	"context"
	"iter"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/grpcsource"
	"github.com/hawser-kv/hawser/follow/tenantmove"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// newMoves needs the keyspace.
func newMoves(f *Frontend) *tenantmove.Moves {
	return tenantmove.New(f.followConfig(), &tenantmove.Node{
		Sequencer: f.Client, Router: f.Router, Admission: f.Keyspace.Admission, Quotas: f.Policy.Gate,
		Users: f.Auth.View, Policy: f.Policy.Current,
		LowSpace: f.local.lowSpace, MinTTL: LeaseConfig(f.cfg.electionTimeout()).MinTTL,
	})
}

// Forwarding is how a server reaches the sources that its cluster or its tenants follow.
type Forwarding struct {
	// Context and Stopping are those of move.Moves.
	Context  context.Context
	Stopping <-chan struct{}
	Dialer   move.Dialer
}

// moveGates keeps a server's gates in the states of the tenants' moves (R19). Only cuts use it, one at a time.
type moveGates struct {
	move.Moves
	front *Frontend
	links map[uint64]*sourceLink
}

func newMoveGates(f *Frontend) *moveGates {
	g := &moveGates{front: f, links: map[uint64]*sourceLink{}}
	g.Context, g.Stopping, g.Timeout = f.cfg.Forwarding.Context, f.cfg.Forwarding.Stopping, requestTimeout(f.cfg.electionTimeout())
	return g
}

// set must come after the copy of the auth state has taken the cut with the state, and before the keyspace does.
// A move that is loading or has halted forwards too while its source is the writer, but not to one that has another
// history or tenants. Nor does that of an open tenant: a standby has ended its import, and this cluster has followed
// that standby. t is nil after the tenant's removal.
func (g *moveGates) set(tenant uint64, state *placementpb.FollowState, t *placementpb.Tenant) {
	f := g.front
	record := follow.RecordOf(state)
	link := cmp.Or(g.links[tenant], &sourceLink{
		cfg: f.cfg, ownLogin: true, copied: func() int64 { return f.Moves.State(tenant).GetCopied() },
		authOutdated: func(context.Context, uint64) {}, // A tenant copies no users.
	})
	next := move.State{ID: record.FenceBase, Held: state.GetMode() == placementpb.FollowMode_FOLLOW_MODE_PROMOTING}
	if state.ReadOnly() && state.Forward && t.GetImport() != nil && !record.Diverged && !record.Shared {
		g.links[tenant], next.Source = link, link.to(record.Source, record.SourceIsHawser)
		next.Dial = func() (standby.Reader, error) { return f.cfg.Forwarding.Dialer.Source(record.Source) }
		next.SourceID, next.Copied = record.SourceClusterId, state.Copied
	} else {
		link.to(nil, false)
		delete(g.links, tenant)
	}
	if p := record.Promotion; p.GetStep() == adminpb.FollowPromotion_STEP_DONE && !p.Forced {
		next.Switch = &move.Switch{Final: p.Revision, First: state.BumpedTo, Cutover: t.GetCutover()}
	}
	g.Set(tenant, next)
}

// dialMoveSource opens the connection that serves a move's watchers.
func dialMoveSource(settings *adminpb.FollowSource) (standby.Reader, error) {
	settings = proto.CloneOf(settings)
	settings.PreviousValues = true
	return grpcsource.Open(settings)
}

// OpenMoves returns this server's copy of the status of each tenant that follows a source.
func (f *Frontend) OpenMoves() iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus] {
	return func(yield func(*placementpb.Tenant, *adminpb.FollowStatus) bool) {
		for _, t := range f.tenants().All() {
			if state := f.Moves.State(t.Id); state.ReadOnly() && !yield(t, follow.StatusOf(state, state.Copied, f.clock.Now())) {
				return
			}
		}
	}
}

// collectMoves exports the open moves, on the sequencer's node. It labels them by id, because metrics need no login.
func (f *Frontend) collectMoves(s logging.Samples) {
	if !f.leads() {
		return
	}
	for t, st := range f.OpenMoves() {
		id := strconv.FormatUint(t.Id, 10)
		s.Gauge("hawser_tenant_move_state", "1 for the current state of a tenant that follows a source.", 1, "tenant", id, "state", adminpb.EnumWord(st.Phase, "FOLLOW_PHASE_"))
		s.Flag("hawser_tenant_move_failing", "1 if following the tenant's source fails or has halted.", st.Error != "", "tenant", id)
		if st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_LOADING {
			s.Gauge("hawser_tenant_move_lag_seconds", "Time since the tenant last had all of its source's changes.", float64(st.LagMs)/1000, "tenant", id)
		}
	}
}
