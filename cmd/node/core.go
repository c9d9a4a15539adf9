package node

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/machine"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/migrate"
	"github.com/hawser-kv/hawser/internal/storage/mismatch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/catchup"
	"github.com/hawser-kv/hawser/placement/expiry"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/depositpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/materialiser"
	"github.com/hawser-kv/hawser/range/metagroup"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/stats"
	"github.com/hawser-kv/hawser/range/store"
	"github.com/hawser-kv/hawser/space/quota"
	"github.com/hawser-kv/hawser/space/reclaim"
	"github.com/hawser-kv/hawser/stages"
)

// CoreConfig says what a Core is made of.
type CoreConfig struct {
	// slack is shared with the process's peer network. OpenCore makes one if it is nil.
	slack *writeSlack
	// secured are the ports of the process. OpenCore makes an empty set if it is nil.
	secured *securedPorts
	// allowExposedKeys is the operator's consent for snapshots (R16).
	allowExposedKeys bool
	// embedded is Config.Embedded.
	embedded bool
	// machine gives the default limits. It is zero in a simulation.
	machine machine.Machine
	// cpuQuota is that of the process, in cores. It is zero in a simulation.
	cpuQuota float64
	// monitor measures the node's load. cpuTime is its source of that name, and nil in a simulation.
	monitor *monitor.Monitor
	cpuTime func() time.Duration
	// pacer gives the workers and senders their turns.
	pacer *batching.Pacer

	Engine    engine.Config // Logger is filled in
	MVCC      mvcc.Options
	Store     store.Config // DB, Loader, Fault are filled in
	Sequencer sequencer.Config
	Limits    replica.Limits
	// Clock times the stages of the requests of other nodes. May be nil.
	Clock stages.Clock
	// Now is the server's own clock, from which the cluster's time is derived. nil: time.Now.
	Now func() time.Time
	// PlanningDelay is placement.Config.TaskDelay.
	PlanningDelay func() time.Duration
	// KeepEntries and MaxLogBytes bound what the Raft groups keep of their logs: see
	// raftgroup.Config. 0: its defaults.
	KeepEntries, MaxLogBytes uint64
	// ElectionTicks is Raft's election timeout; how long the frontier waits for a
	// range before it is nudged, too. 0: 10.
	ElectionTicks int
	// Seed of the election timeouts of all groups, the meta group's too: see
	// raftgroup.Config. Nodes may share it.
	Seed   uint64
	Watch  watch.Config // History is filled in
	Router router.Config
	// Requests configures the admission of clients' requests.
	Requests admission.Config
	// Ceiling keeps the process under its memory limit.
	Ceiling reclaim.Ceiling
	// hasMemory reports whether the process can spare so many bytes for scratch files. nil: they need none.
	hasMemory func(bytes int64) bool
	// LogCacheBytes is that of host.Config.
	LogCacheBytes int64
	// Compactor says how gently the compactor works; what it works on is filled in.
	Compactor compactor.Config
	// KeepHistory returns a revision that acts as a hold which never ends, for a simulation. May be nil.
	KeepHistory func() int64
	// Auto-compaction keeps so many revisions, or those of a window. At most one is above 0.
	AutoCompactionRevisions int64
	AutoCompactionWindow    time.Duration
	// Materialiser says how gently the materialiser works; what it works on is filled in.
	Materialiser materialiser.Config
	// Leaders says how eagerly the leaders of ranges are spread over the nodes.
	Leaders planner.Config
	// Usage says how busy the node is, for splits by load. nil: the CPU time of the process.
	Usage func() stats.Usage
	// Heap lets a node that has its process to itself return memory when it is idle. May be nil.
	// IdleInterval is reclaim.Idle.Interval.
	Heap         reclaim.Heap
	IdleInterval time.Duration
	// MinOverloadWrites is that of stats.Config.
	MinOverloadWrites int64
	// BucketBytes is that of stats.Config.
	BucketBytes int64
	// Founding says who the nodes of a new cluster are, the same on each; nil: this one
	// alone. A data directory with data knows its own.
	Founding *placementpb.Founding
	// Claim, if not nil, is called with the members that the open directory knows. Its error ends the start.
	Claim func(nodeID uint64, members *placementpb.NodeList) error
	// Replicas is --replicas, 0 for auto. See membership.Founding.ReplicaTarget for when it counts.
	Replicas     int
	MemberPolicy MemberPolicy
	// Boundaries are the keys at which a new cluster begins with further ranges, in order and
	// the same on each node.
	Boundaries [][]byte
	// Connect makes the way to the other nodes. It may be nil for a node that stays alone. What the core is asked
	// for is there when it returns from OpenCore, ids and members already in Connect.
	Connect func(*Core) (*Peers, error)
	// QuotaBytes bounds what is in use of the engine: above it puts are refused, and
	// NOSPACE is raised. 0: no bound.
	QuotaBytes int64
	// ProbeDisk waits until the disk answers a write. nil: it syncs the WAL.
	ProbeDisk func(*background.Task)
	// Backups lets the node write scheduled backups. nil: it writes none.
	Backups *schedule.Access
	// Follow lets the node follow another cluster. Its scratch space defaults to that of snapshots.
	Follow follow.Options
	// Forwarding is nil on a server. The simulation gives the moves their Context and Stopping, and returns its own way to sources.
	Forwarding func(*proxy.Moves) proxy.MoveDialer
	// CorruptCheckTime is the pause between two periodic checks of all replicas. 0: none.
	CorruptCheckTime time.Duration
	// ScrubInterval is the time between two scrubs of a key. 0: the node starts none.
	ScrubInterval time.Duration
	// ScrubPartBytes is how much the scrub compares at one revision. 0: 4 MiB.
	ScrubPartBytes int
	// Random gives a new data directory its name, and makes token secrets. nil: the system's source of chance.
	Random io.Reader
	// Registry takes what the node measures of its own work. nil: nothing is
	// measured, and no clock is read for it.
	Registry prometheus.Registerer
	Logger   *zap.Logger
}

// Core is everything of a node below its listeners: engine, ranges, placement
// service, router and watch hub, wired together. It starts no goroutine before
// Start; a simulation drives its parts from one thread instead.
type Core struct {
	*Frontend
	DB   *pebble.DB
	MVCC *mvcc.Store
	// Ranges are those of this node. Store drives their replicas.
	Ranges *host.Host
	// Remote serves them to other nodes; who has connections registers it.
	Remote *rangeremote.Server
	// Deposits takes the effects of transactions to them. Remote registers it.
	Deposits interface {
		depositpb.DepositsServer
		// Start is Deposit without blocking, and Submit is that for this node's own transactions.
		Start(m *depositpb.DepositRequest, done func(*depositpb.DepositResponse)) error
		Submit(m *depositpb.DepositRequest, done func(error))
	}
	// Cluster is the ranges of all nodes.
	Cluster   *Cluster
	Store     *store.Store
	Placement *placement.Service
	// Admission says whether this node may take part yet.
	Admission *membership.Admission
	Compactor *compactor.Compactor
	// collections counts the compactor's passes that found events.
	collections atomic.Int64
	// floorWaits counts the physical compactions of tenants that are waiting.
	floorWaits atomic.Int64
	// Materialiser writes out large deletions.
	Materialiser *materialiser.Materialiser
	// Integrity knows what is corrupt on this node.
	Integrity *integrity.Monitor
	// Statistics measures the local replicas for the planner.
	Statistics statistics
	// expirer revokes leases that have expired.
	expirer *expiry.Revoker

	engine   *engine.Engine
	detach   func()
	founding membership.Founding
	// incarnation names the data directory.
	incarnation []byte
	// metaMember is this node's member of the meta group, which the store loads.
	metaMember *metagroup.Replica
	measures   *measures // nil: nothing is measured

	// catchUp tells whether the local replicas are behind.
	catchUp *catchup.Tracker
	// marks follows the cuts, for a recovery.
	marks recovery.Marks

	// Quota bounds the bytes in use, and reclaimer frees the disk space of garbage.
	Quota     *quota.Quota
	reclaimer *reclaim.Disk
	// Leaders moves the leaders of ranges, and pulse detects a disk stall.
	Leaders *leaders.Balancer
	pulse   *leaders.Pulse
	// scratch is where the node keeps its scratch files.
	scratch *scratchPlace

	saver *export.Saver
	// backupHold passes compactions to the Compactor.
	backupHold *schedule.Hold

	closeOnce sync.Once
	closeErr  error
}

// OpenCore opens a data directory, or makes a new one, and wires a node over
// it. The error names what to do where the user can do something; the data is
// untouched then.
func OpenCore(cfg CoreConfig) (_ *Core, err error) {
	cfg.ensureDefaults()
	cfg.secured = cmp.Or(cfg.secured, new(securedPorts))
	if cfg.Random == nil {
		cfg.Random = rand.Reader
	}
	cfg.Engine.Logger = cfg.Logger
	var m *measures
	if cfg.Registry != nil {
		m = newMeasures(cfg.Registry)
		m.synced = cfg.monitor.Synced
		cfg.Engine.Stalled = m.stalls.set
	}
	e, err := engine.Open(cfg.Engine)
	if err != nil {
		return nil, err
	}
	c := &Core{
		Frontend: newFrontend(cfg, e.Identity.ClusterID, e.Identity.NodeID, e),
		DB:       e.DB, engine: e, measures: m, Integrity: integrity.NewMonitor(e, cfg.Logger),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.closeEngine(false))
		}
	}()
	if err := e.Fault.Write(c.open); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Core) open() (err error) {
	if err := migrate.Run(c.engine, c.DB, c.log); err != nil {
		return fmt.Errorf("%s: %w", c.engine.Dir(), err)
	}
	c.cfg.MVCC.IndexComplete = c.Integrity.Compactions.Complete
	c.cfg.MVCC.FiltersExceedCache = c.engine.FiltersExceedCache
	observer := c.cfg.MVCC.OnMismatch
	c.cfg.MVCC.OnMismatch = func(m mismatch.Report) {
		if c.Integrity.Mismatches.Note(m); observer != nil {
			observer(m)
		}
	}
	if c.MVCC, err = c.Integrity.Index.OpenStore(c.cfg.MVCC); err != nil {
		return c.explain("open the engine", err)
	}
	c.founding, err = datadir.Bootstrap{
		Engine: c.engine, Cluster: c.cfg.Founding, Boundaries: c.cfg.Boundaries, Explain: c.explain, Logger: c.log,
		FlagsNodeID: func() uint64 { _, id := c.cfg.Engine.NewIDs(); return id },
	}.Run()
	if err != nil {
		return err
	}
	if c.incarnation, err = membership.OpenIncarnation(c.DB, c.cfg.Random); err != nil {
		return c.explain("incarnation", err)
	}
	loadMarks(c)
	c.knowMembers(c.incarnation, c.founding.List())
	switch {
	case c.cfg.Connect != nil:
		if c.peers, err = c.cfg.Connect(c); err != nil {
			return err
		}
	case c.founding.Several():
		return fmt.Errorf("%s: the data is of a cluster of %d nodes, and there is no way to the others", c.engine.Dir(), len(c.Members.Known()))
	}
	return c.wire()
}

// Begin attaches the node to its placement service, unless it has peers, and loads the
// meta group. What the placement service and the meta group say starts everything else.
// The caller drives the store.
func (c *Core) Begin() {
	if c.peers == nil {
		c.detach = c.Placement.Attach(c.NodeID, c.Client.Deliver)
	}
	c.Store.Load(keys.MetaGroupID)
	c.Client.Start()
}

// Err returns the fault of the engine, nil if there was none: whatever else is
// written to it may panic or never return.
func (c *Core) Err() error { return c.engine.Fault.Err() }

// Close closes the engine and the data directory. The store must have stopped.
// After a fault (Err) nothing is written any more.
func (c *Core) Close() error {
	c.closeOnce.Do(func() {
		if c.detach != nil {
			c.detach()
		}
		c.Cluster.Ranges.Close()
		c.closeErr = c.closeEngine(c.Err() == nil && !c.Members.WasRemoved())
	})
	return c.closeErr
}

// closeEngine closes what is open. With checkpoint it first writes the last events, and the counts, so that
// the next start need not count what came after the last checkpoint.
func (c *Core) closeEngine(checkpoint bool) error {
	var errs []error
	if c.MVCC != nil && checkpoint {
		c.events.Save()
		errs = append(errs, c.engine.Fault.Write(c.MVCC.Close))
	}
	return errors.Join(append(errs, c.engine.Close())...)
}
