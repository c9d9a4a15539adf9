package node

import (
	"cmp"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/deposit/depositrpc"
	"github.com/hawser-kv/hawser/internal/eventlog"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/catchup"
	"github.com/hawser-kv/hawser/placement/expiry"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/materialiser"
	"github.com/hawser-kv/hawser/range/raftlog"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/shortage"
	"github.com/hawser-kv/hawser/range/store"
	"github.com/hawser-kv/hawser/space"
	"github.com/hawser-kv/hawser/stages"
)

// localRanges are the replicas on this node.
type localRanges struct {
	// Ranges hosts them, and Store drives them.
	Ranges *host.Host
	Store  *store.Store
	// Remote serves them to other nodes; who has connections registers it.
	Remote *rangeremote.Server
	// Deposits takes the effects of transactions to them. Remote registers it.
	Deposits *depositrpc.Server
	// Statistics measures them for the planner, and catchUp tells whether they are behind.
	Statistics *statistics
	catchUp    *catchup.Tracker
	history    *history
}

// openRanges opens the replicas for reading. The store loads none before Begin.
func (c *Core) openRanges() (*localRanges, error) {
	r := &localRanges{
		Ranges: host.New(c.hostConfig()), Statistics: newStatistics(c),
		catchUp: catchup.New(c.NodeID, c.cfg.ElectionTicks, c.founding.Joined != nil, readiness{c}),
	}
	c.metaReplica.UseCarrier(r.Ranges.Snapshots)
	if err := r.Ranges.Snapshots.Recover(c.replicaIDs); err != nil {
		return nil, c.explain("replicas of this node", err)
	}
	if err := r.Ranges.EnsureBoundaries(c.replicaIDs); err != nil {
		return nil, c.explain("boundaries of the counts", err)
	}
	sc := c.cfg.Store
	sc.Fault, sc.Pacer, sc.Transport = c.engine.Fault, c.cfg.pacer, c.peers
	var clock stages.Clock
	if c.cfg.Simulation == nil {
		sc.Timings, clock = c.measures.timings(&c.cfg.monitor), background.Uptime
	}
	if err := r.Ranges.Open(sc); err != nil {
		return nil, err
	}
	r.Store, r.history = r.Ranges.Store, newHistory(c)
	c.cfg.slack.follow(r.Store, c.cfg.Tick)
	r.Deposits = &depositrpc.Server{ClusterID: c.ClusterID, Post: func(rangeID uint64, d *deposit.Request) { r.Store.Post(rangeID, d) }}
	r.Remote = rangeremote.NewServer(rangeremote.Config{
		ClusterID: c.ClusterID, Ranges: r.Ranges, Transfer: r.Ranges.Leaders.Transfer, Deposits: r.Deposits, Clock: clock, Pacer: c.cfg.pacer,
	})
	return r, nil
}

func (c *Core) hostConfig() host.Config {
	hc := host.Config{
		Config: c.replicaConfig(), Meta: c.metaReplica, Failed: c.Integrity.Reroute, Prefetchers: c.cfg.machine.Prefetchers(),
		// The host asks this already while it opens, if it finds damage.
		Elsewhere: func(id uint64) bool {
			return c.Frontend != nil && c.Keyspace.Ranges.HasOthers(c.Keyspace.Descriptor(id))
		},
		ReadKey: func(id uint64, key []byte, bytes int) {
			c.Statistics.Sampler.Observe(id, key, load.OfReads(1, float64(bytes)))
		},
		Snapshots: host.SnapshotConfig{
			Engine: c.engine, Send: c.peers.SendSnapshot, Background: c.peers.Background,
			CatchingUp: func() bool { return c.catchUp.State().Behind },
			Installing: c.installing,
			Patching:   c.Integrity.Compactions.Patching,
			Installed:  func() { c.Compactor.Kick() },
		},
	}
	if c.cfg.Simulation == nil {
		hc.Measures = c.measures
	}
	for _, m := range c.Members.Known() {
		if m.NodeId != c.NodeID {
			hc.Others = append(hc.Others, m.NodeId)
		}
	}
	return hc
}

func (c *Core) replicaConfig() replica.Config {
	rc := replica.Config{
		NodeID: c.NodeID, DB: c.DB, MVCC: c.MVCC, Link: c.Client, Events: c, Home: c.Meta.Leader, Pressure: c.WritePressure,
		Limits: c.cfg.Limits, KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes, ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed, Logger: c.log,
		Silent:         func(node uint64) bool { return c.Keyspace.Ranges.Silent(node) },
		SpaceElsewhere: func(id uint64) bool { return c.Leaders.HasTaker(id) },
		LogLimit:       func(id uint64) uint64 { return space.LogLimit(c.Statistics.Bytes(id)) },
		LogBudget: &raftlog.Budget{
			TailBytes: cmp.Or(uint64(c.cfg.LogCacheBytes), 64<<20),
			RowLimit: func(used uint64) uint64 {
				return c.Store.Disk().NodeLogLimit(used, uint64(c.cfg.machine.RaftLogBytes()))
			},
		},
	}
	rc.Limits.TickMillis = int(c.cfg.Tick.Milliseconds())
	rc.Limits.HoldTicks = ticksOf(c.cfg.Router.RequestTimeout/5*4, c.cfg.Tick)
	if c.cfg.MaxLogBytes != 0 { // A fixed limit replaces those that follow the sizes of range and disk.
		rc.LogLimit, rc.LogBudget.RowLimit = func(uint64) uint64 { return 0 }, func(uint64) uint64 { return 2 << 30 }
	}
	return rc
}

// memberData is the proxy.LocalData of a member.
type memberData struct {
	*mvcc.Store
	c *Core
}

func (d memberData) Damaged(rangeID uint64) bool { return d.c.Ranges.Damaged.Has(rangeID) }
func (d memberData) NewSorter() mvcc.Sorter      { return d.c.newSorter() }

func (d memberData) ReadLatest(pieces []rangepb.Piece, read func(*mvcc.Latest) error) error {
	return d.c.Ranges.Readers.Steady(pieces, func() error { return read(d.Latest()) }, nil)
}

// openMemberFrontend makes a frontend that serves from the local replicas where it can.
func (c *Core) openMemberFrontend() *Frontend {
	kc := proxy.KeyspaceConfig{
		Ranges: remote.Config{
			Local: c.Ranges, Transfer: c.Ranges.Leaders.Transfer, Deposit: c.Deposits.Submit,
			ReplacedAfter: c.cfg.electionTimeout(), RetryReads: c.Ranges.Readers.Expire,
		},
		Router: c.cfg.Router, History: &c.history.all, Local: memberData{c.MVCC, c},
	}
	f := openFrontend(c.session, localData{
		quota: c.Quota, lowSpace: c.LowSpace, moved: func(id uint64, name string, open bool) { c.events.TenantMove(id, name, open) },
		failed: c.engine.Fault.Failed(), err: c.Err, load: c.answerLoad,
		hasher: &c.Integrity.Hasher, pin: export.ForScan(c.engine, c.Ranges.PinVersions), backups: &c.cfg.Backups,
	}, kc)
	f.Policy.Meters.Meter = newMeter(c)
	f.Outages = newMemberOutages(c, f)
	c.cfg.pacer.Count(func() int64 { return f.Router.Pending() + c.Remote.Pending() })
	c.Remote.AcceptDelegation(f.Router.Delegated())
	return f
}

// upkeep is a member's work beside the requests of clients.
type upkeep struct {
	// Compactor removes old versions. backupHold passes compactions to it.
	Compactor  *compactor.Compactor
	backupHold *schedule.Hold
	// collections counts its passes that found events.
	collections atomic.Int64
	// floorWaits counts the physical compactions of tenants that are waiting.
	floorWaits atomic.Int64
	// Materialiser writes out large deletions.
	Materialiser *materialiser.Materialiser
	// Leaders moves the leaders of ranges, and pulse detects a disk stall.
	Leaders *leaders.Balancer
	pulse   *leaders.Pulse
	// expirer revokes leases that have expired.
	expirer *expiry.Revoker
	events  *eventlog.Log
	saver   *export.Saver
}

func (c *Core) newUpkeep() *upkeep {
	u := &upkeep{
		Compactor: newCompactor(c), Materialiser: newMaterialiser(c), Leaders: newBalancer(c), pulse: newPulse(c), events: openEventLog(c), saver: newSaver(c),
		expirer: expiry.New(expiry.Config{
			Logger: c.log, ManyKeys: router.ErrManyKeys, Busy: router.ErrTooManyRequests,
			Revoke: func(leases []int64, exec func(func()), done func(error)) func() {
				return c.Router.Leasing().StartExpired(leases, exec, done)
			},
		}),
	}
	u.backupHold = schedule.NewHold(schedule.HoldConfig{
		Progress: &c.BackupProgress, Policy: c.backupPolicy, Release: u.Compactor.Request, Tick: c.cfg.Tick, Logger: c.log,
		Pressed: func() bool { return c.Compactor.Awaited() || c.reclaimer.Urgent() },
	})
	return u
}

func newCompactor(c *Core) *compactor.Compactor {
	cc := c.cfg.Compactor
	cc.Store, cc.Logger = compacting{c}, c.log
	cc.CompleteByKey, cc.Floors = c.Integrity.Compactions.CompleteByKey, compacting{c}.removable
	cc.Yield, cc.SpareCPU = c.Keyspace.Admission.Yield, c.cfg.budget.SpareCPU
	cc.Hurry, cc.SkipDelay, cc.Hold = c.reclaimer.Urgent, compacting{c}.nearQuota, c.Integrity.Compactions.Hold
	cc.Stepped, cc.Finished = c.measures.stepped, c.measures.compacted
	return compactor.New(cc)
}

func newMaterialiser(c *Core) *materialiser.Materialiser {
	mc := c.cfg.Materialiser
	mc.Store, mc.Logger = compacting{c}, c.log
	mc.Finished = func() {
		c.Watch.HistoryGrew()
		c.Remote.HistoryGrew()
		c.Compactor.Kick()
	}
	mc.Damaged = c.Integrity.DeletionDamaged
	mc.Awaited = func() bool {
		return c.Compactor.Awaited() || c.floorWaits.Load() > 0 || c.Ranges.HashAwaited() >= c.MVCC.PendingFrom() || c.Watch.AwaitsHistory()
	}
	mc.Deferrable = compacting{c}.deferrable
	return materialiser.New(mc)
}

// resume tells the parts what the node has stored, for what it serves before the first cut. It then connects
// those that must exist before their neighbours.
func (c *Core) resume() error {
	// A revision that is answered before the first cut is not below the forgotten one.
	c.Router.Saw(c.MVCC.Forgotten())
	served := 0
	for _, id := range c.replicaIDs {
		if resolved, ok := c.Ranges.Readers.Resolved(id); ok {
			c.Watch.Loaded(c.Ranges.Readers.Descriptor(id).Span(), resolved)
			c.Router.Saw(resolved)
			served++
			continue
		}
		// Requests to this range are answered with the error. Other ranges go on.
		_, err := replica.Load(c.DB, id)
		if shortage.Is(err) {
			return c.explain("list of the replicas", err)
		}
		c.log.Error("failed to load replica", zap.Uint64("range", id), zap.Error(err))
	}
	c.log.Info("loaded local replicas", zap.Int("served", served), zap.Int("not-served", len(c.replicaIDs)-served))
	c.Follow.Cut(&placementpb.Cut{Follow: c.Placement.FollowState()})
	c.Follow.Cut(&placementpb.Cut{Follow: c.self.record.Stored().GetFollow()})
	c.Standby.Set(standbyStateOf(c.Follow.State()))
	loadMarks(c)
	wireIntegrity(c)
	wireEraser(c)
	c.engine.HurryIf(c.reclaimer.Urgent)
	return nil
}
