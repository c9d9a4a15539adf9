package simulation

import (
	"cmp"
	"math/rand/v2"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/stats"
	"github.com/hawser-kv/hawser/range/store"
)

// newIDs gives the nodes of a cluster their ids, and one that is alone any.
func (n *simNode) newIDs() func() (clusterID, nodeID uint64) {
	if n.w.clustered() {
		return func() (uint64, uint64) { return n.w.opt.Seed | 1, n.id() }
	}
	ids := rand.New(rand.NewPCG(n.w.opt.Seed, uint64(1+n.index)))
	return func() (uint64, uint64) { return ids.Uint64()>>1 | 1, ids.Uint64()>>1 | 1 }
}

// founding is the cluster that the nodes of a world make, nil if there is one node.
func (n *simNode) founding() *placementpb.Founding {
	if n.peers == nil {
		return nil
	}
	if n.joined != nil {
		return &placementpb.Founding{Joined: n.joined}
	}
	f := &placementpb.Founding{Replicas: uint32(min(n.w.replicas(), n.w.opt.Nodes))}
	for _, other := range n.w.nodes[:n.w.opt.Nodes] {
		f.Members = append(f.Members, &placementpb.FoundingMember{NodeId: other.id(), PeerUrls: []string{peerURL(other.id())}})
	}
	return f
}

// memberNetwork is how a server reaches the members. TuneKeyspace takes the place of Conn.
type memberNetwork struct {
	lone
	n *simNode
}

func (m memberNetwork) Sequencer() client.Link                    { return m.n.peers }
func (m memberNetwork) Followed() (nodeID, epoch uint64)          { return m.n.peers.followed() }
func (m memberNetwork) Congested() bool                           { return m.n.congested() }
func (m memberNetwork) Received(from uint64) uint64               { return m.n.arrived[from] }
func (m memberNetwork) Send(group uint64, msgs []*raftpb.Message) { link{m.n}.Send(group, msgs) }
func (m memberNetwork) Flush()                                    { link{m.n}.Flush() }
func (m memberNetwork) SendSnapshot(o *host.OutgoingSnapshot)     { m.n.sendSnapshot(o) }
func (m memberNetwork) Background(f func())                       { m.n.background(f) }
func (m memberNetwork) SendDelay(to uint64) time.Duration         { return m.n.sendDelay(to) }

func (m memberNetwork) Forget(rangeID uint64) {
	if m.n.addresses != nil {
		m.n.addresses.Forget(rangeID)
	}
}

// standIn implements node.Simulation for one life of a server.
type standIn struct{ reports }

func (s standIn) ProbeDisk(t *background.Task) { s.n.probeDisk(t) }
func (s standIn) KeepHistory() int64           { return s.n.w.keptForTheTruth() }
func (s standIn) Mismatch(m mvcc.Mismatch)     { s.mismatch(m) }

func (s standIn) Usage() stats.Usage {
	if s.n.w.sizer == nil {
		return stats.Usage{}
	}
	return s.n.cpu.usage()
}

func (s standIn) TuneKeyspace(c *keyspace.Config) {
	if p := s.n.peers; p != nil {
		c.Ranges.Dial, c.Ranges.Sequential, c.History.LaterPause = p.dial, true, -1
		c.Ranges.ChunkBytes = s.n.w.opt.thresholds.remoteChunkBytes()
		c.WrapRanges = func(r router.Ranges) router.Ranges { return plantedRanges{r, p} }
	}
}

func (n *simNode) config() node.CoreConfig {
	w, life := n.w, n.life
	idleTicks := cmp.Or(w.opt.IdleTicks, 40)
	cfg := node.CoreConfig{
		FrontendConfig: node.FrontendConfig{
			Resources: node.NewResources(electionTicks * tickInterval), Tick: tickInterval, ElectionTicks: electionTicks,
			Now: n.now, Logger: n.logger(), Follow: w.followOptions(n), Forwarding: n.forwarding(), Requests: n.admissionConfig(),
			Watch: watch.Config{Limits: watch.Limits{StreamBytes: 4 << 10, CatchUpRevisions: 10, BufferBytes: 16 << 10}},
			Router: router.Config{SpanKeys: 1, QueryWindow: func() time.Duration { return w.opt.QueryWindow }, After: func(d time.Duration, f func()) func() {
				return n.afterIn(life, w.timeout(d), f)
			}, Go: func(f func()) { n.afterIn(life, 0, f) }},
			TestOptions: node.TestOptions{
				Simulation: standIn{reports{n, life}}, Seed: w.opt.Seed, Boundaries: w.opt.Boundaries, ScrubPartBytes: w.opt.ScrubPartBytes,
				KeepEntries: w.opt.KeepEntries, MaxLogBytes: w.opt.MaxLogBytes, PlanningDelay: w.planningDelay, Leaders: w.leaderPlan(),
				Materialiser: compactor.MaterialiserConfig{StepKeys: 1, Pause: 50 * time.Millisecond},
			},
		},
		CorruptCheckTime: w.diverger.rest(),
		ScrubInterval:    w.opt.ScrubInterval,
		Backups:          w.backups.access(n),
		Random:           rand.NewChaCha8([32]byte{byte(w.opt.Seed), byte(n.index), byte(n.life), byte(w.opt.Variant)}),
		Engine: engine.Standalone(engine.Config{
			// The memtables count towards the cache: a smaller one would keep no block.
			FS: n.disk.fs(), Dir: "data", CacheBytes: 32 << 20,
			NewIDs: n.newIDs(), ClusterVersion: w.opt.StoredVersion,
			Tune: func(o *pebble.Options) {
				// What the engine does by itself must not depend on its own goroutines'
				// timing: the world calls for its flushes and compactions (compactEngine).
				o.DisableAutomaticCompactions = true
				// Reclaiming and the quota read table statistics, which Pebble would load concurrently.
				o.DisableTableStats = true
				o.MemTableSize = 1 << 20
			},
		}),
		Sequencer: sequencer.Config{
			MinBoundStep: cmp.Or(w.opt.BoundStep, 32), HeavyRate: w.opt.HeavyRate, Config: control.Config{MinRangeMaxBytes: smallRangeBytes},
			Leases: node.LeaseConfig(10 * tickInterval),
		},
		Store: store.Config{
			ManualSync: true, Shards: w.opt.Shards,
			BusyBytes: 1, // Ranges move between workers under any load.
			Reserve:   func() uint64 { return diskspace.Reserve },
			FreeBytes: func() (uint64, error) {
				if n.full {
					return 0, nil
				}
				return 1 << 40, nil
			},
			BeforeCommit: func(shard int, b *pebble.Batch, _ bool) error { return n.beforeCommit(life, shard, b) },
		},
		// Deletes of few keys are large ones here.
		Limits:               replica.Limits{IdleTicks: idleTicks, SilentTicks: min(30, idleTicks-1), RetryTicks: 5, MaxDeletedKeys: 1},
		QuotaBytes:           w.opt.QuotaBytes,
		Founding:             n.founding(),
		Replicas:             w.opt.Replicas,
		Connect:              func(*node.Core) (node.Peers, error) { return memberNetwork{n: n}, nil },
		Compactor:            compactor.Config{BatchLimit: w.compactorBatch(), DelayTicks: w.removalDelayTicks()},
		AutoCompactionWindow: w.opt.AutoCompaction,
	}
	w.opt.thresholds.tune(&cfg)
	if w.opt.Fills { // Its deletes have dozens of keys.
		cfg.Materialiser.StepKeys = 4 << (w.opt.Seed % 3)
	}
	cfg.MVCC.DamagedForTesting = w.opt.DamageDerived || w.opt.Diverge || w.opt.Plant != NoPlant
	return cfg
}
