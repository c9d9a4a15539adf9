package proxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/router"
)

// The versions that clients see: digits and dots only, for they parse them
// (etcd/MA2). Ours stands in Config.Version.
const (
	EtcdVersion    = "3.7.3"
	ClusterVersion = "3.7.0"
	StorageVersion = "3.7.0"
)

// Meta is the Raft group that stands for the one group of an etcd cluster in
// what describes one (etcd/S10): the meta group. Safe for concurrent use;
// called for every response.
type Meta interface {
	// Leader returns the member id of the leader, 0 while none is known.
	Leader() uint64
	// Term returns the Raft term.
	Term() uint64
	// Indexes returns the committed and the applied index.
	Indexes() (committed, applied uint64)
	// MoveLeader hands leadership over to another member and returns when that one leads
	// (etcd/MA6): ErrNotLeader, ErrBadTransferee, ErrTransferTooLong.
	MoveLeader(ctx context.Context, to uint64) error
}

// Errors of Meta.MoveLeader.
var (
	// ErrNotLeader: this member does not lead.
	ErrNotLeader = errors.New("proxy: this member does not lead")
	// ErrBadTransferee: there is no such member that could lead.
	ErrBadTransferee = errors.New("proxy: no member to hand leadership to")
	// ErrTransferTooLong: the other did not lead in time.
	ErrTransferTooLong = errors.New("proxy: leadership transfer timed out")
)

// Cluster is this server's view of the sequencer and the other nodes, and its way to ask them. Safe for concurrent use.
type Cluster interface {
	admin.Cluster
	// RevisionTimes returns the encoded dates of the revisions from one on.
	RevisionTimes(ctx context.Context, first int64) ([]byte, error)
	// ContactLost returns a context that ends when this server loses contact with the sequencer.
	ContactLost() context.Context
	// Stalled returns why this server cannot advance the watches that others can, or nil.
	Stalled() error
	// Awaited says what reads on this server wait for, or returns "" if nothing lasts.
	Awaited() string
}

// Storage is the node's own data. That of a server without a disk asks the members, or has nothing to
// report. Safe for concurrent use.
type Storage interface {
	admin.Replicas
	Readiness
	// Size returns the bytes on disk, and those of them that hold what is live.
	Size() (total, inUse int64)
	// DiskRoom returns the free bytes of the disk beyond the reserve.
	DiskRoom() (bytes uint64, known bool)
	// LowSpace reports that the disk has less room than the reserve: puts are
	// refused with NOSPACE (etcd/X12) while that lasts.
	LowSpace() bool
	// Damaged returns the ranges whose replica on this node is damaged and not
	// served, and whether there is damage that belongs to no single range; cheap.
	Damaged() (ranges []uint64, outside bool)
	// Defragment compacts the engine's key space and returns when done.
	Defragment(ctx context.Context) error
	// WaitCompacted returns when what the compaction at rev makes garbage is
	// gone from the engine (etcd/C2, physical).
	WaitCompacted(ctx context.Context, rev int64) error
	// AwaitFloors is WaitCompacted for the history below floors that have risen.
	AwaitFloors(context.Context, mvcc.Thresholds) error
	// CompactionHash returns the hash that was taken before a recent compaction at rev, or nil. compacted is
	// the compacted revision if the caller knows it, and otherwise 0.
	CompactionHash(ctx context.Context, rev, compacted int64) (*mvcc.CompactionHash, error)
	// SaveSnapshot builds a snapshot at the current revision: of the keys and leases of one tenant, as it sees them, or
	// with 0 of the whole cluster. It calls pause between short steps of the work.
	SaveSnapshot(ctx context.Context, tenant uint64, pause func()) (SnapshotFile, error)
	// ProbeRead is the read of the liveness checks. It must not depend on another node.
	ProbeRead() error
	// LocalLeases returns the leases that the node knows, or nil if it keeps none.
	LocalLeases() *placementpb.LeaseListed
}

// Members are the nodes of the cluster. Safe for concurrent use.
type Members interface {
	admin.Members
	// Current returns them as the sequencer knows them at this moment. Errors are those of the router.
	Current(ctx context.Context) (*placementpb.NodeList, error)
	// IsLearner reports whether this node is a learner.
	IsLearner() bool
}

// Role says what the cluster serves, which is not everything while it follows another or is fenced. Safe for concurrent use.
type Role interface {
	guard.Role
	// Ready returns why clients should not be sent to this server, or nil.
	Ready(context.Context) error
	// Watch returns the lifetime of a Watch stream that begins now. Its cause is the stream's error.
	Watch(stream context.Context) context.Context
}

// Config is what a Server is made of. Everything is required but the settings, Proxies and Embedded.
type Config struct {
	// ClusterID and MemberID go into every response header.
	ClusterID, MemberID uint64
	// Version is Hawser's own version, for Admin.ServerInfo and a metric.
	Version string
	Settings

	// The parts of the proxy that also run without a Server.
	Router    *router.Router
	Admission *admission.Controller
	Watches   WatchSource
	Guard     *guard.Guard
	Passwords *auth.Passwords
	Limiter   *admission.UserLimiter
	Inspector *inspect.Inspector
	History   *usage.Cluster
	Backups   backupsource.Source
	Metrics   *Metrics
	Logger    *zap.Logger

	// The neighbours.
	Storage        Storage
	Cluster        Cluster
	ClusterVersion admin.ClusterVersion
	Meta           Meta
	Members        Members
	Alarms         Alarms
	Policy         Policy
	Follower       admin.Follower
	Role           Role

	// AddOns returns what the node adds to etcd's API. NewServer calls it once, with the server's own copy of the
	// configuration, whose defaults are filled in.
	AddOns func(*Config) AddOns

	// Ready is closed when the node has joined its cluster. Until then the server answers
	// only probes and metrics: it does not know yet whether authentication is enabled.
	Ready <-chan struct{}
	// Debug serves /debug/ on the HTTP endpoints.
	Debug http.Handler
	// Proxies, unless nil, returns the standalone proxies for MemberList to show in place of the members.
	Proxies func() placementpb.ProxyList
	// Embedded, unless nil, is served for the program that embeds the server.
	Embedded *inprocess.Endpoint
}

// grants returns the checks that keep a caller from a state before its newest grant.
func (c *Config) grants() guard.Grants {
	return guard.Grants{Guard: c.Guard, Router: c.Router, Role: c.Role}
}

// Settings are the limits and options of a Server. The zero value has the defaults.
type Settings struct {
	// MaxRequestBytes bounds a write as etcd would log it; the gRPC receive
	// limit is 512 KiB above it (etcd/X7). 0: 1.5 MiB.
	MaxRequestBytes int
	// MaxTxnOps bounds the operations of a transaction (etcd/T1). 0: 128.
	MaxTxnOps int
	// MaxConcurrentStreams bounds the streams of one connection. etcd has no
	// bound, which invites rapid-reset floods (CVE-2023-44487). 0: 16,384,
	// more than any client uses; a watch is one stream for many watchers.
	MaxConcurrentStreams uint32
	// KeepaliveMinTime, KeepaliveInterval and KeepaliveTimeout: etcd/X10.
	// 0: 5 s, 2 h, 20 s.
	KeepaliveMinTime, KeepaliveInterval, KeepaliveTimeout time.Duration
	// RequestTimeout bounds a health check and a change of alarms; the router has its
	// own copy. 0: 7 s.
	RequestTimeout time.Duration
	// ElectionTimeout paces the watch over streams that require a leader
	// (etcd/X1). 0: 1 s.
	ElectionTimeout time.Duration
	// Grid aligns that watch with the node's other periodic work.
	Grid beat.Grid
	// QuotaBytes is the quota that Status and the metrics report; Alarms
	// enforces it. 0: there is none, and the metrics report the size at which the
	// disk would be full: etcd's alerts divide by it.
	QuotaBytes int64
	// SlowRequest is the duration above which a unary request is logged
	// (etcd/X11). 0: 300 ms.
	SlowRequest time.Duration
	// Audit and Tracing are off if they are zero.
	Audit   audit.Config
	Tracing TracingConfig
	// HeaderTimeout bounds the wait for the first bytes of a connection and for
	// the header of an HTTP request. 0: 10 s.
	HeaderTimeout time.Duration
	// ExtensiveMetrics adds a latency histogram of every gRPC method.
	ExtensiveMetrics bool
	// Origins are those whose pages may read what the HTTP endpoints answer, and Hosts the
	// names by which clients may know this server without TLS. Empty, or "*": any.
	Origins, Hosts []string
	// NoGateway: the HTTP endpoints are without etcd's JSON gateway.
	NoGateway bool
	// NoConsole turns off the web console at /ui.
	NoConsole bool
	// Scratch holds the responses that do not fit in memory. Without a Dir, they have no such place.
	Scratch scratch.Space
}

// grpcOverheadBytes is what the gRPC receive limit has above MaxRequestBytes.
const grpcOverheadBytes = 512 * 1024

// fillDefaults fills what is zero.
func (c *Settings) fillDefaults() {
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, 1536*1024)
	c.MaxTxnOps = cmp.Or(c.MaxTxnOps, mvcc.DefaultMaxTxnOps)
	c.MaxConcurrentStreams = cmp.Or(c.MaxConcurrentStreams, 16_384)
	c.KeepaliveMinTime = cmp.Or(c.KeepaliveMinTime, 5*time.Second)
	c.KeepaliveInterval = cmp.Or(c.KeepaliveInterval, 2*time.Hour)
	c.KeepaliveTimeout = cmp.Or(c.KeepaliveTimeout, 20*time.Second)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 7*time.Second)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, time.Second)
	c.SlowRequest = cmp.Or(c.SlowRequest, 300*time.Millisecond)
	c.HeaderTimeout = cmp.Or(c.HeaderTimeout, 10*time.Second)
}
