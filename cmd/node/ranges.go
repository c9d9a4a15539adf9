package node

import (
	"cmp"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/placement/catchup"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/remote"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// localRanges are the replicas on this node.
type localRanges struct {
	// Ranges hosts them, and Store drives them.
	Ranges *host.Host
	Store  *store.Store
	// Remote serves them to other nodes; who has connections registers it.
	Remote *remote.Server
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
	c.cfg.storeSlack.Store(new(func() time.Duration { return time.Duration(r.Store.SlackTicks()) * c.cfg.Tick }))
	r.Remote = remote.NewServer(remote.Config{
		ClusterID: c.ClusterID, Ranges: r.Ranges, Transfer: r.Ranges.Leaders.Transfer, Deposit: r.Ranges.Deposit, Clock: clock, Pacer: c.cfg.pacer,
		FeedBytes: cmp.Or(c.cfg.FeedBytes, 64<<20), Caller: subscriberOf,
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
		HalfKey: func(span rangepb.Span) ([]byte, error) { return c.Statistics.HalfKey(span) },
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
		NodeID: c.NodeID, DB: c.DB, MVCC: c.MVCC, Link: c.Client, Events: c, Home: c.Meta.Leader, Pressure: c.replicaPressure,
		Limits: c.cfg.Limits, KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes, ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed, Logger: c.log,
		Prefers:        c.Members.Prefers,
		FeedPressure:   func(id uint64) int { return c.Remote.FeedPressure(id) },
		Silent:         func(node uint64) bool { return c.Keyspace.Ranges.Silent(node) },
		SpaceElsewhere: func(id uint64) bool { return c.Leaders.HasTaker(id) },
		LogLimit:       func(id uint64) uint64 { return diskspace.LogLimit(c.Statistics.Bytes(id)) },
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

// The store finds out at run time which items have a caller that waits for an answer.
var (
	_ store.Refuser = (*deposit.Request)(nil)
	_ store.Refuser = raftgroup.Received{}
	_ store.Refuser = (*replica.AskStatus)(nil)
	_ store.Refuser = (*replica.Latch)(nil)
	_ store.Refuser = replica.Stop{}
	_ store.Refuser = (*replica.Transfer)(nil)
	_ store.Refuser = (*replica.Write)(nil)
)
