package node

import (
	"context"
	"crypto/rand"
	"io"
	"math"
	mathrand "math/rand/v2"
	"runtime"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/grpcsource"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// FrontendConfig has the settings that members and standalone proxies share. Of the components'
// configurations it has only the limits: the wiring fills in their neighbours.
type FrontendConfig struct {
	*Resources
	Logger *zap.Logger
	// Now is the server's own clock, from which the cluster's time is derived.
	Now func() time.Time
	// Tick is the heartbeat interval. ElectionTicks is Raft's election timeout, and how long the frontier
	// waits for a range before it is nudged.
	Tick          time.Duration
	ElectionTicks int
	// Grid aligns the periodic work that is no task.
	Grid         beat.Grid
	MemberPolicy membership.Policy
	Watch        watch.Config
	Router       router.Config
	Requests     admission.Config
	// Ceiling keeps the process under its memory limit.
	Ceiling compactor.MemoryCeiling
	// Follow lets the cluster follow another. Its scratch space defaults to that of snapshots.
	Follow     follow.Options
	Forwarding Forwarding
	TestOptions
}

// CoreConfig adds the settings of a member.
type CoreConfig struct {
	FrontendConfig
	Engine    engine.Config
	MVCC      mvcc.Options
	Store     store.Config
	Sequencer sequencer.Config
	Limits    replica.Limits
	Compactor compactor.Config
	// LogCacheBytes is that of host.Config.
	LogCacheBytes int64
	// FeedBytes is that of remote.Config.
	FeedBytes int64
	// Founding says who the nodes of a new cluster are, the same on each; nil: this one
	// alone. A data directory with data knows its own.
	Founding *placementpb.Founding
	// Replicas is --replicas, 0 for auto. See membership.Founding.ReplicaTarget for when it counts.
	Replicas int
	// Connect makes the way to the other nodes. The core has its storage and Placement by then, and has
	// taken part in nothing.
	Connect func(*Core) (Peers, error)
	// Random gives a new data directory its name, and makes token secrets.
	Random io.Reader
	// QuotaBytes bounds what is in use of the engine: above it puts are refused, and
	// NOSPACE is raised. 0: no bound.
	QuotaBytes int64
	// Auto-compaction keeps so many revisions, or those of a window. At most one is above 0.
	AutoCompactionRevisions int64
	AutoCompactionWindow    time.Duration
	// CorruptCheckTime separates two checks of all replicas, and ScrubInterval two scrubs of a key. 0: none.
	CorruptCheckTime, ScrubInterval time.Duration
	// Backups lets the node write scheduled backups.
	Backups schedule.ScheduleAccess
	// Heap lets the node return memory when it is idle. May be nil.
	Heap compactor.Heap
	// allowExposedKeys is the operator's consent for snapshots (R16), and embedded is Config.Embedded.
	allowExposedKeys, embedded bool
}

// newIDs draws a cluster and a node id.
func newIDs() (clusterID, nodeID uint64) { return newID(), newID() }

// newID draws an id that fits a positive int64, which some clients parse.
func newID() uint64 { return 1 + mathrand.Uint64N(math.MaxInt64) }

// idsOf returns what gives a new data directory its ids: etcd's for a member of a cluster,
// random ones for a node that is alone, whose flags say nothing that others do not say too.
func idsOf(cluster config.Cluster, name string) func() (clusterID, nodeID uint64) {
	if len(cluster.Members) == 1 {
		return newIDs
	}
	return func() (clusterID, nodeID uint64) {
		self, _ := cluster.Member(name)
		return cluster.ID, self.ID
	}
}

// foundingOf is a new cluster as the flags describe it, nil for a node that is alone.
func foundingOf(cluster config.Cluster, replicas int) *placementpb.Founding {
	if len(cluster.Members) <= 1 {
		return nil
	}
	if replicas == config.ReplicasAuto {
		replicas = placementpb.AutoReplicas
	}
	f := &placementpb.Founding{Replicas: uint32(min(replicas, len(cluster.Members)))}
	for _, m := range cluster.Members {
		f.Members = append(f.Members, &placementpb.FoundingMember{NodeId: m.ID, Name: validText(m.Name), PeerUrls: config.URLStrings(m.PeerURLs)})
	}
	return f
}

// electionTimeout is ElectionTicks as a time.
func (c *FrontendConfig) electionTimeout() time.Duration {
	return time.Duration(c.ElectionTicks) * c.Tick
}

// requestTimeout is etcd's, for an election timeout.
func requestTimeout(electionTimeout time.Duration) time.Duration {
	return 5*time.Second + 2*electionTimeout
}

func (n *process) ceiling() compactor.MemoryCeiling {
	return compactor.MemoryCeiling{Process: n.cfg.Memory, Limit: n.memory.Total, Heap: n.memory.Heap}
}

// frontendConfig returns the settings that a standalone proxy needs, too.
func (n *process) frontendConfig() FrontendConfig {
	c, memory := &n.cfg, &n.memory
	timeout := requestTimeout(c.ElectionTimeout)
	responses := router.NewResponsesWithReserve(memory.Responses)
	if c.Memory != nil && c.MaxResponseBytes == 0 { // a size that the operator sets is a bound
		responses.SetHeadroom(n.ceiling().HasRoomFor)
	}
	return FrontendConfig{
		Resources: n.Resources, Logger: n.log, Now: time.Now, Grid: n.tasks.Grid(),
		Tick: c.HeartbeatInterval, ElectionTicks: ticksOf(c.ElectionTimeout, c.HeartbeatInterval),
		MemberPolicy: membership.Policy{Lax: c.NoStrictReconfigCheck, MaxLearners: c.LearnerLimit()},
		Forwarding:   Forwarding{context.Background(), n.stopping, move.Dialer{Members: grpcsource.DialMembers, Source: dialMoveSource}},
		Watch: watch.Config{ProgressInterval: c.WatchProgressNotifyInterval, Readers: n.machine.HistoryReaders(), Limits: watch.Limits{
			BufferBytes: int(memory.WatchBuffer), StreamBytes: int(memory.WatchStream), QueuedBytes: int(memory.WatchQueues),
			ReadBytes: min(int(memory.WatchQueues)/2/n.machine.HistoryReaders(), int(2*memory.WatchStream)),
		}},
		Follow:  follow.Options{Dial: grpcsource.Open, OpenURL: openURL(&c.Config), MoveBytes: memory.Total / 8},
		Ceiling: n.ceiling(),
		Requests: admission.Config{
			Now: background.Uptime, After: background.System{}.After, Cores: runtime.GOMAXPROCS(0),
			MaxBytes: memory.Requests, HasSpareMemory: n.ceiling().HasSpareHeap,
			MaxWait: timeout / 2, Congested: n.monitor.LinkFull, Background: n.budget,
		},
		Router: router.Config{
			RequestTimeout: timeout,
			QueryWindow:    n.pacer.QueryWindow,
			After:          background.System{}.After,
			Go:             func(f func()) { go f() },
			MaxHeldBytes:   memory.Requests,
			SpanKeys:       int64(wideDelete()),
			Responses:      responses,
		},
	}
}

// coreConfig derives the configuration of the core from that of the node.
func (n *Node) coreConfig(cluster config.Cluster) CoreConfig {
	c := &n.cfg
	ticks := func(d time.Duration) int { return ticksOf(d, c.HeartbeatInterval) }
	// A wait may begin just before a tick, so it needs one more to last d.
	atLeast := func(d time.Duration) int { return ticks(d) + 1 }
	return CoreConfig{
		FrontendConfig:   n.frontendConfig(),
		allowExposedKeys: c.Backups.AllowExposedKeys, embedded: c.Embedded, LogCacheBytes: n.memory.RaftLog, FeedBytes: n.memory.Feeds,
		Engine: engine.Config{
			FS: c.FS, Dir: c.DataDir, NewIDs: idsOf(cluster, c.Name),
			MustExist:  c.InitialClusterState == config.ClusterExisting || len(cluster.Members) == 0,
			CacheBytes: c.EngineCacheBytes, MemTableBytes: c.EngineMemTableBytes, MaxOpenFiles: n.machine.OpenFiles(), NoSync: c.UnsafeNoFsync,
			MemoryLimit: n.memory.Total, Cores: n.machine.Cores, DiskReadBytes: diskReadBytes, Background: n.budget, Discard: engine.KeepData,
		},
		MVCC:     mvcc.Options{RecentBytes: n.memory.Versions, Counts: counts.Options{MemoryBytes: n.memory.Counts}},
		Founding: foundingOf(cluster, c.Replicas),
		Replicas: c.Replicas,
		Connect:  n.connect,
		Random:   rand.Reader,
		Backups:  backupAccessOf(n.process),
		Heap:     c.Heap,
		Store: store.Config{
			Shards: c.Shards, Grid: n.tasks.Grid(),
			Reserve: func() uint64 {
				if n.core == nil {
					return diskspace.Reserve
				}
				return n.core.engine.ReserveBytes()
			},
			FreeBytes: func() (uint64, error) {
				if n.core == nil {
					return diskspace.Reserve * 2, nil // opening: looked at once the core is open
				}
				n.core.engine.Poll()
				return freeForData(n.core)
			},
		},
		QuotaBytes: c.QuotaBackendBytes, CorruptCheckTime: c.CorruptCheckTime, AutoCompactionRevisions: c.AutoCompactionRevisions,
		AutoCompactionWindow: c.AutoCompactionWindow,
		ScrubInterval:        c.ScrubInterval,
		Sequencer: sequencer.Config{
			WakeTicks: ticks(c.ElectionTimeout), SplitTicks: atLeast(5 * time.Second),
			Config: control.Config{TickMillis: c.HeartbeatInterval.Milliseconds(), PromoteTicks: ticks(time.Minute)},
			Leases: LeaseConfig(c.ElectionTimeout),
		},
		Limits: replica.Limits{
			IdleTicks: ticks(max(30*time.Second, 6*c.ElectionTimeout)), SilentTicks: atLeast(max(5*time.Second, 4*c.ElectionTimeout)), RetryTicks: ticks(500 * time.Millisecond),
			AbdicateTicks: ticks(c.ElectionTimeout), WaitTicks: atLeast(10 * time.Second),
			MaxDeletedKeys: wideDelete(), MaxQueuedBytes: int(n.memory.RangeQueue),
		},
		Compactor: compactor.Config{
			BatchLimit: c.CompactionBatchLimit, Pause: c.CompactionSleepInterval, GraceTicks: atLeast(10 * time.Second),
			DelayTicks: atLeast(requestTimeout(c.ElectionTimeout)), GatherTicks: ticks(time.Minute),
		},
	}
}

// LeaseConfig returns the settings of the lease clock.
func LeaseConfig(electionTimeout time.Duration) sequencer.LeaseConfig {
	return sequencer.LeaseConfig{
		TickMillis: leaseTick.Milliseconds(), ExtensionMillis: electionTimeout.Milliseconds(),
		// One and a half election timeouts, in whole seconds (etcd/L2).
		MinTTL: int64((3*electionTimeout/2 + time.Second - 1) / time.Second),
	}
}

// ticksOf returns a duration in ticks of an interval, rounded up.
func ticksOf(d, interval time.Duration) int {
	return int((d + interval - 1) / interval)
}
