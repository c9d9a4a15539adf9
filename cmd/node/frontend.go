package node

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/tenantmove"
	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// Frontend is the parts that serve clients. It owns no data. A member's Core embeds it, and a
// standalone proxy has nothing else.
type Frontend struct {
	*session
	Alarms *alarms
	// Policy is the quotas and limits.
	Policy *policy
	// Standby decides what a follower or a fenced cluster does with requests.
	Standby standbyGate
	// Follow is its copy of the follow state, and the way to change it.
	Follow *ingest.Cluster
	// FollowAdmin starts, promotes, stops and fences.
	FollowAdmin *follow.Admin
	// Moves is the same two for the tenants that follow a source.
	Moves *tenantmove.Moves
	// Gates decide what becomes of the requests of those tenants.
	Gates *moveGates
	// Keyspace is the ranges of all nodes. Frontier, Watch and Router are its parts.
	Keyspace *keyspace.Keyspace
	Frontier *watch.Frontier
	Watch    *watch.Hub
	Router   *router.Router
	// Outages finds out what is unavailable.
	Outages *availability.Monitor

	local localData
}

// localData is what a member's own data adds to its frontend. A standalone proxy has only the first three.
type localData struct {
	quota    *quota.Node
	lowSpace func() bool
	// moved is told whether a tenant follows a source, whenever its move changes.
	moved func(id uint64, name string, open bool)
	// failed is closed when the engine has a fault, which err returns.
	failed  <-chan struct{}
	err     func() error
	load    func() *placementpb.NodeLoad
	hasher  check.Local
	recover func(*placementpb.RecoveryCall, func(*placementpb.RecoveryAnswer, error))
	pin     func(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)
	backups *schedule.ScheduleAccess
}

// openFrontend makes all but Outages. kc has the router's limits, and says how local replicas are reached.
func openFrontend(s *session, local localData, kc keyspace.Config) *Frontend {
	f := &Frontend{session: s, local: local, Alarms: &alarms{s.alarmSet, local.quota}}
	kc.Ranges.ClusterID, kc.Ranges.NodeID, kc.Ranges.Conn = f.ClusterID, f.NodeID, f.network.Conn
	kc.Ranges.SilentAfter, kc.Ranges.Home, kc.Ranges.Congested = f.cfg.electionTimeout(), f.Meta.Leader, f.network.Congested
	kc.Ranges.Received, kc.Ranges.Grid, kc.Ranges.Prefers = f.network.Received, f.cfg.Grid, f.Members.Prefers
	kc.Admission, kc.Watch, kc.PaceCuts, kc.Logger = f.cfg.Requests, f.cfg.Watch, f.paceCuts, f.log
	kc.Router.Sequencer = f.Client
	kc.CanScopeCuts, kc.ScopeCuts = f.canScopeCuts, f.scopeCuts
	kc.Router.Slack, kc.Ranges.Slack, kc.Ranges.Pacer = f.cfg.slack, f.cfg.slack, f.cfg.pacer
	kc.Router.Floors, kc.Watch.Floors = f.floorsByKey, f.floorsByKey
	kc.Router.NewTimer = time.NewTimer
	kc.Router.Fenced, kc.Router.Now, kc.Router.ElectionTimeout = f.fenced, f.cfg.Now, f.cfg.electionTimeout()
	kc.Follow = func() *placementpb.FollowState { return f.Follow.State() }
	if f.cfg.Simulation != nil {
		f.cfg.Simulation.TuneKeyspace(&kc)
	}
	k := keyspace.New(kc)
	f.Keyspace, f.Router, f.Frontier, f.Watch = k, k.Router, k.Frontier, k.Watch
	f.Policy, f.Standby, f.Gates = newPolicy(f), newStandbyGate(f), newMoveGates(f)
	f.cfg.pacer.Count(f.Router.Pending)
	f.Follow = ingest.NewCluster(ingest.ClusterConfig{Sequencer: f.Client, Router: f.Router, BatchChanges: f.cfg.Follow.BatchChanges, LowSpace: local.lowSpace})
	f.FollowAdmin = follow.NewAdmin(f.followConfig())
	f.Moves = newMoves(f)
	return f
}

// AwaitSequencer returns when the sequencer has answered. Its first cut, which says whether
// authentication is on, has arrived by then.
func (f *Frontend) AwaitSequencer(t *background.Task) error {
	revision, err := membership.AwaitSequencer(t, f.Client)
	if err == nil {
		f.Router.Saw(revision)
		f.Meta.contact.Heard()
	}
	return err
}

// serveCut gives a cut to the parts that serve clients.
func (f *Frontend) serveCut(cut *placementpb.Cut) {
	f.Version.Cut(cut) // before the users, whose tokens it signs
	if err := f.Auth.Cut(cut); err != nil {
		panic(fmt.Sprintf("node: cut at revision %d: %v", cut.Revision, err))
	}
	f.Alarms.Cut(cut)
	f.Policy.Cut(cut)
	f.Holds.Cut(cut) // before the floors (R17)
	f.Floors.Cut(cut)
	f.Members.Set(cut.Nodes)
	if cut.Nodes != nil {
		members, isMember := len(cut.Nodes.Nodes), cut.Nodes.Get(f.NodeID) != nil
		f.cfg.pacer.Alone.Store(members == 1 && isMember)
		if !isMember {
			f.Keyspace.Admission.StandFor(members)
		}
	}
	f.Proxies.Cut(cut)
	f.BackupProgress.Cut(cut)
	f.Follow.Cut(cut)
	if cut.Follow != nil {
		f.Standby.set(f.Follow.State())
	}
	for _, id := range f.Moves.Cut(cut) {
		state, tenant := f.Moves.State(id), f.tenants().ByID(id)
		f.Gates.set(id, state, tenant)
		f.local.moved(id, tenant.GetName(), state.ReadOnly())
	}
	if err := f.Keyspace.Cut(cut); err != nil {
		// The sequencer (S) would have to be wrong: serving on would break the order of
		// revisions, so the node stops loudly.
		panic(fmt.Sprintf("node: cut at revision %d: %v", cut.Revision, err))
	}
	f.Standby.Advanced()
}

// paceCuts tells the sequencer how soon this node needs its cuts.
func (f *Frontend) paceCuts(relaxed bool) (sent bool) {
	if !f.Version.Known() {
		return false
	}
	f.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutPace{CutPace: &placementpb.CutPace{Relaxed: relaxed}}})
	return true
}

// canScopeCuts reports whether the cluster is one in which nodes may get partial cuts.
func (f *Frontend) canScopeCuts() bool {
	return f.Version.Known() && len(f.Members.Known()) > placementpb.MaxMetaVoters
}

func (f *Frontend) scopeCuts(scope *placementpb.CutScope) {
	f.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_CutScope{CutScope: scope}})
}

// Awaited says what reads on this node wait for.
func (f *Frontend) Awaited() string {
	if f.Router.Directory() == nil {
		return "the directory of the ranges, which the sequencer sends"
	}
	if f.Meta.Leader() == 0 {
		return "a sequencer"
	}
	if ids := f.Frontier.Lagging(); len(ids) > 0 {
		return fmt.Sprintf("ranges that have not resolved what was granted: %d, the first is %d", len(ids), ids[0])
	}
	return ""
}
