package node

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/availability"
	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/eventlog"
	"github.com/hawser-kv/hawser/internal/tenancy/hold"
	"github.com/hawser-kv/hawser/internal/timing/clusterclock"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/contact"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/retention"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/check"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// Frontend is the parts that serve clients. It owns no data. A member's Core embeds it, and a
// standalone proxy has nothing else.
type Frontend struct {
	ClusterID, NodeID uint64

	// Client is the session with the sequencer.
	Client *client.Client
	// Auth, Alarms, Version, Meta and Members are this node's copies of the cluster's state.
	Auth    *auth.Copy
	Alarms  *alarms
	Version clusterVersion
	Meta    metaStatus
	Members *members
	// Policy is the quotas and limits.
	Policy *policy
	// Floors are the compacted revisions of the tenants.
	Floors retention.Copy
	// Holds keep history for backups and standbys.
	Holds *hold.Copy
	// BackupProgress is its copy of the progress of scheduled backups.
	BackupProgress schedule.Progress
	// Standby decides what a follower or a fenced cluster does with requests.
	Standby standbyGate
	// Follow is its copy of the follow state, and the way to change it.
	Follow *ingest.Cluster
	// FollowAdmin starts, promotes, stops and fences.
	FollowAdmin *follow.Admin
	// Moves is the same two for the tenants that follow a source.
	Moves *follow.Tenants
	// Keyspace is the ranges of all nodes. Frontier, Watch and Router are its parts.
	Keyspace *proxy.Keyspace
	Frontier *watch.Frontier
	Watch    *watch.Service
	Router   *router.Router
	// Outages finds out what is unavailable.
	Outages *availability.Monitor

	log   *zap.Logger
	cfg   CoreConfig
	peers *Peers // nil: the node is alone and cannot grow
	local localData
	gates moveGates
	clock *clusterclock.Clock
	// record and events are nil on a standalone proxy.
	record *membership.Record
	events *eventlog.Log
}

// localData is what a member's own data adds to its frontend. The zero value adds nothing.
type localData struct {
	// failed is closed when the engine has a fault, which err returns.
	failed   <-chan struct{}
	err      func() error
	load     func(*placementpb.LoadRequest) *placementpb.NodeLoad
	lowSpace func() bool
	hasher   check.Local
	pin      func(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)
}

// ensureDefaults completes the settings that members and standalone proxies share.
func (c *CoreConfig) ensureDefaults() {
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.ElectionTicks = cmp.Or(c.ElectionTicks, 10)
	c.Store.TickInterval = cmp.Or(c.Store.TickInterval, config.DefaultHeartbeatInterval)
	c.Router.ElectionTimeout = cmp.Or(c.Router.ElectionTimeout, c.electionTimeout())
	if c.monitor == nil {
		c.monitor, c.cpuTime = new(monitor.Monitor), func() time.Duration { return 0 }
	}
	if c.pacer == nil {
		c.pacer = batching.NewPacer(c.monitor, c.electionTimeout())
	}
	if c.Router.QueryWindow == nil {
		c.Router.QueryWindow = c.pacer.QueryWindow
	}
	if c.slack == nil {
		c.slack = new(writeSlack)
	}
	c.Router.Slack = c.slack.left
	c.Router.EnsureDefaults()
}

// newFrontend returns a frontend that knowMembers, followMeta, openSession and openKeyspace
// complete, in that order. The caller sets Alarms before the first cut.
// A member opens its own parts in between. dir is nil on a proxy.
func newFrontend(cfg CoreConfig, clusterID, nodeID uint64, dir membership.Directory) *Frontend {
	f := &Frontend{ClusterID: clusterID, NodeID: nodeID, Auth: auth.NewCopy(), log: cfg.Logger, cfg: cfg}
	f.Policy = newPolicy(f)
	f.Holds = newHolds(f)
	f.Standby = newStandbyGate(f)
	f.Meta.contact = new(contact.Tracker)
	f.Version.Version = membership.NewVersion(membership.VersionConfig{
		Directory: dir, Logger: f.log,
		Send: func(m *placementpb.ToSequencer) { f.Client.Send(m) },
	})
	f.clock = newClusterClock(f)
	return f
}

func (f *Frontend) knowMembers(incarnation []byte, initial *placementpb.NodeList) {
	f.Members = &members{View: membership.NewView(f.NodeID, incarnation, initial), policy: f.cfg.MemberPolicy}
}

// followMeta needs the peers, if there are any.
func (f *Frontend) followMeta() {
	status := membership.MetaStatusConfig{
		Members: f.Members.View, Record: f.record, ContactLost: func() bool { return f.Meta.contact.WhenLost().Err() != nil },
	}
	if f.peers != nil {
		status.Followed, f.Members.canListen = f.peers.Followed, f.peers.CanListen
	}
	f.Meta.MetaStatus, f.Meta.nodeID = membership.NewMetaStatus(status), f.NodeID
}

// openSession makes the sequencer's client, and fills in the ids, versions and clock of cc.
func (f *Frontend) openSession(cc client.Config) (err error) {
	cc.ClusterID, cc.NodeID = f.ClusterID, f.NodeID
	cc.Clock = f.clock
	cc.StoredVersion, cc.Unmigrated = f.Version.Stored, f.warnOfUnmigratedSequencer
	if f.Client, err = client.New(cc); err != nil {
		return err
	}
	f.Members.client, f.Version.client = f.Client, f.Client
	return nil
}

// openKeyspace makes the keyspace. kc says only how local replicas are reached.
func (f *Frontend) openKeyspace(kc proxy.KeyspaceConfig) error {
	kc.Ranges.ClusterID, kc.Ranges.NodeID, kc.Ranges.Conn = f.ClusterID, f.NodeID, f.conn
	kc.Ranges.SilentAfter, kc.Ranges.Home = f.cfg.electionTimeout(), f.Meta.Leader
	kc.Router, kc.Watch, kc.PaceCuts, kc.Logger = f.cfg.Router, f.cfg.Watch, f.paceCuts, f.log
	kc.Router.Sequencer = f.Client
	kc.CanScopeCuts, kc.ScopeCuts = f.canScopeCuts, f.scopeCuts
	kc.Ranges.Slack, kc.Ranges.Pacer = f.cfg.Router.Slack, f.cfg.pacer
	kc.Router.Floors, kc.Watch.Floors = floorsOf(f), floorsOf(f)
	kc.Router.Fenced, kc.Router.Now = f.Standby.fenced, f.cfg.Now
	if f.peers != nil {
		kc.Ranges.Congested = f.peers.Congested
	}
	kc.Follow = func() *placementpb.FollowState { return f.Follow.State() }
	if f.peers != nil && f.peers.TuneKeyspace != nil {
		f.peers.TuneKeyspace(&kc)
	}
	k := proxy.NewKeyspace(kc)
	f.Keyspace, f.Router, f.Frontier, f.Watch = k, k.Router, k.Frontier, k.Watch
	f.cfg.pacer.Count(f.Router.Pending)
	f.Follow = ingest.New(ingest.Config{
		Sequencer: f.Client, Router: f.Router, BatchChanges: f.cfg.Follow.BatchChanges,
		LowSpace: func() bool { return f.local.lowSpace != nil && f.local.lowSpace() },
	})
	f.FollowAdmin = follow.NewAdmin(f.followConfig())
	f.Moves = newMoves(f)
	if f.cfg.Forwarding != nil {
		f.gates.openWith(f, f.cfg.Forwarding(&f.gates.Moves))
	}
	return nil
}

// errNoConn is that of a node that has no way to others.
var errNoConn = errors.New("node: no connection to other nodes")

// conn returns the connection to another node.
func (f *Frontend) conn(nodeID uint64) (grpc.ClientConnInterface, error) {
	if f.peers != nil && f.peers.Conn != nil {
		return f.peers.Conn(nodeID)
	}
	return nil, errNoConn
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
		f.cfg.pacer.Alone.Store(len(cut.Nodes.Nodes) == 1 && cut.Nodes.Get(f.NodeID) != nil)
	}
	f.BackupProgress.Cut(cut)
	f.Follow.Cut(cut)
	if cut.Follow != nil {
		f.Standby.set(f.Follow.State())
	}
	for _, id := range f.Moves.Cut(cut) {
		state, tenant := f.Moves.State(id), f.Auth.View().Tenants().ByID(id)
		f.gates.set(id, state, tenant)
		if f.events != nil {
			f.events.TenantMove(id, tenant.GetName(), state.ReadOnly())
		}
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

// awaited says what reads on this node wait for.
func (f *Frontend) awaited() string {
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
