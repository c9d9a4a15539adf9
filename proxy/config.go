package proxy

import (
	"context"
	"errors"
	"iter"
	"math"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/process/inprocess"
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/internal/tenancy/history"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tracing"
	"github.com/hawser-kv/hawser/proxy/userlimit"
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

// Storage is what the services need of the node's engine. Safe for concurrent
// use.
type Storage interface {
	// Size returns the bytes on disk, and those of them that hold what is live.
	Size() (total, inUse int64)
	// LiveKeys returns the number of live keys on this node; cheap.
	LiveKeys() int64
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
}

// Replicas is what the admin service and the metrics need of the ranges on this
// node. Safe for concurrent use.
type Replicas interface {
	// Info fills a range's figures beside its descriptor (active, live keys,
	// size, resolved).
	Info(id uint64, info *adminpb.RangeInfo)
	// Raft returns the Raft state of the replica; nil while it is not loaded, and when ctx
	// ends before the answer is there.
	Raft(ctx context.Context, id uint64) *adminpb.RaftInfo
	// Loaded returns the ids of the loaded replicas.
	Loaded() []uint64
}

// Stats are figures of the node at one moment, for the metrics.
type Stats struct {
	// Compacted is the compacted revision, 0 while nothing was compacted.
	Compacted int64
	// Watch streams, watchers, and those of them that read history.
	WatchStreams, Watchers, SlowWatchers int
	// Feeds is the number of ranges whose events come from other nodes.
	Feeds int
	// Events that wait to be sent.
	PendingEvents int
	// DiskFree is the room on the disk, 0 if it is not known; ReserveBytes of it
	// are kept free.
	DiskFree, ReserveBytes uint64
	// DiskFreeKnown says that a DiskFree of 0 means a full disk.
	DiskFreeKnown bool
	// RemovedVersions were removed by compactions since the start.
	RemovedVersions uint64
	// Reads of history for watchers, and rows of the revision index they walked.
	HistoryReads, HistoryRows uint64
	// FsyncNanoseconds is the histogram of the WAL's syncs, nil if there is
	// none. WALBytes were written to the WAL.
	FsyncNanoseconds prometheus.Histogram
	WALBytes         uint64
	// Leases of the cluster, and those of them that have expired and are not revoked yet;
	// and what became of leases, while the sequencer was on this node.
	Leases, ExpiredLeases                                      int
	LeasesGranted, LeasesRenewed, LeasesRevoked, LeasesExpired uint64
	// Rounds of the ranges' workers, engine batches they committed, and syncs.
	Rounds, Commits, Syncs uint64
}

// Members are the nodes of the cluster. Safe for concurrent use.
type Members interface {
	// Members returns them by id: as the sequencer knows them at this moment, or, if it
	// need not be linearizable, as this node does (etcd/M4). Errors are those of the router.
	Members(ctx context.Context, linearizable bool) ([]Member, error)
	// Change sends one request to the sequencer. A refusal is a result, not an error.
	Change(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error)
	// IsLearner reports whether this node is a learner.
	IsLearner() bool
}

// Member is one line of MemberList.
type Member struct {
	ID         uint64
	Name       string
	PeerURLs   []string
	ClientURLs []string
	IsLearner  bool
	// Version is the release that it runs, which MemberList does not have.
	Version string
}

// Config is what a Server is made of.
type Config struct {
	// ClusterID and MemberID go into every response header; not 0.
	ClusterID, MemberID uint64
	Members             Members
	// Version is Hawser's own version, for Admin.ServerInfo and a metric.
	Version string
	// ClusterVersion may be nil: it is reported as unknown.
	ClusterVersion VersionGate

	Router *router.Router
	// Guard says who may do what, the same as that of Watch. nil: nobody has looked, so
	// S refuses what is asked while authentication is on. Passwords hashes; nil with no
	// Guard alone.
	Guard     *Guard
	Passwords *auth.Passwords
	Watch     pb.WatchServer
	Meta      Meta
	Storage   Storage
	Alarms    Alarms
	Replicas  Replicas
	// AwaitFloors waits until the node has removed the history below floors that have risen. nil: it
	// stores none.
	AwaitFloors func(context.Context, gc.Thresholds) error
	// Admission is the keyspace's. nil: the server makes its own.
	Admission *admission.Controller
	// Ready is closed when the node has joined its cluster. Until then the server answers
	// only probes and metrics: it does not know yet whether authentication is enabled.
	// nil: ready from the start.
	Ready <-chan struct{}
	// LocalRead reads from this node's own storage, for the liveness checks. It must not
	// depend on another node. nil: a serializable read through Router.
	LocalRead func() error
	// Stalled returns why this node cannot advance the watches that other nodes can, or nil.
	// The function may be nil.
	Stalled func() error
	// Readiness is nil on a server without replicas.
	Readiness Readiness
	// Standby is the same as that of Watch. nil: the cluster never follows another.
	Standby *standby.Gate
	// Fallback answers some requests without a quorum.
	Fallback Fallback
	// Awaited says what reads on this node wait for at this moment, "" if for nothing
	// that lasts; for who asks for its health. nil: it is not said.
	Awaited func() string
	// Inspector samples the clients' traffic, and answers for usage and top. May be nil.
	Inspector *inspect.Inspector
	// Policy enforces the quotas of prefixes, and Limiter the limits of users. Both may be nil.
	Policy  Policy
	Limiter *userlimit.Limiter
	// History measures and compacts the history of tenants. May be nil.
	History *history.Cluster
	// Now returns the date on which the cluster agrees. nil: the wall clock.
	Now func() time.Time
	// RevisionTimes returns the encoded dates of the revisions from one on. nil: there are none.
	RevisionTimes func(ctx context.Context, first int64) ([]byte, error)
	// BackupState returns the progress of scheduled backups, or nil. nil: it is not known.
	BackupState func() *placementpb.BackupState
	// NodeLoads asks all nodes how busy they are, and returns what those say that answer
	// before ctx ends, by id. nil: none is asked.
	NodeLoads func(ctx context.Context) map[uint64]*placementpb.NodeLoad
	// TransferLeader has whichever node leads a range hand it over to another, and waits
	// until that one leads or ctx ends. nil: it cannot be asked for.
	TransferLeader func(ctx context.Context, rangeID, node uint64) error
	// Placement may be nil: the admin calls that need it fail.
	Placement admin.Placement
	// Follower may be nil: the calls of adminpb.Follow fail.
	Follower admin.Follower
	// OpenMoves is that of admin.Config, and may be nil.
	OpenMoves iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus]
	// Stats is called for a scrape of the metrics. nil: they are left out.
	Stats func() Stats
	// BusiestRanges returns the ranges that have metrics of their own, if they are
	// loaded. nil: all that are loaded.
	BusiestRanges func() []uint64
	// Metrics may be made before the server, by who measures for it. nil: the
	// server makes its own.
	Metrics *Metrics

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
	// QuotaBytes is the quota that Status and the metrics report; Alarms
	// enforces it. 0: there is none, and the metrics report the size at which the
	// disk would be full: etcd's alerts divide by it.
	QuotaBytes int64
	// SlowRequest is the duration above which a unary request is logged
	// (etcd/X11). 0: 300 ms.
	SlowRequest time.Duration
	// Audit and Tracing are off if they are zero.
	Audit   audit.Config
	Tracing tracing.Config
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
	// Diagnose serves the admin call of that name, after the caller and the request were checked.
	// It may be nil.
	Diagnose func(context.Context, *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error)
	// Debug serves /debug/ on the HTTP endpoints; nil for nothing there.
	Debug http.Handler
	// Scratch holds the responses that do not fit in memory. Without a Dir, they have no such place.
	Scratch scratch.Space
	// Embedded, unless nil, is served for the program that embeds the server.
	Embedded *inprocess.Endpoint
	// Logger may be nil.
	Logger *zap.Logger
}

// grpcOverheadBytes is what the gRPC receive limit has above MaxRequestBytes.
const grpcOverheadBytes = 512 * 1024

// EnsureDefaults fills what is zero.
func (c *Config) EnsureDefaults() {
	setDefault(&c.Limiter, &userlimit.Limiter{})
	setDefault(&c.MaxRequestBytes, 1536*1024)
	setDefault(&c.MaxTxnOps, mvcc.DefaultMaxTxnOps)
	setDefault(&c.MaxConcurrentStreams, 16_384)
	setDefault(&c.KeepaliveMinTime, 5*time.Second)
	setDefault(&c.KeepaliveInterval, 2*time.Hour)
	setDefault(&c.KeepaliveTimeout, 20*time.Second)
	setDefault(&c.RequestTimeout, 7*time.Second)
	setDefault(&c.ElectionTimeout, time.Second)
	setDefault(&c.SlowRequest, 300*time.Millisecond)
	setDefault(&c.HeaderTimeout, 10*time.Second)
	setDefault(&c.Version, "unknown")
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.Admission == nil {
		c.Admission = newAdmission(admission.Config{MaxWait: c.RequestTimeout / 2}, c.Router.HasRoomFor)
	}
	if c.Guard == nil {
		c.Guard = NewGuard(off{}, nil, false)
	}
}

func setDefault[T comparable](p *T, def T) {
	var zero T
	if *p == zero {
		*p = def
	}
}

// Validate says all that is wrong.
func (c *Config) Validate() error {
	var errs []error
	bad := func(cond bool, text string) {
		if cond {
			errs = append(errs, errors.New("proxy: "+text))
		}
	}
	bad(c.ClusterID == 0, "ClusterID is 0")
	bad(c.MemberID == 0, "MemberID is 0")
	bad(c.Members == nil, "Members is nil")
	bad(c.Router == nil, "Router is nil")
	bad(c.Watch == nil, "Watch is nil")
	bad(c.Meta == nil, "Meta is nil")
	bad(c.Storage == nil, "Storage is nil")
	bad(c.Alarms == nil, "Alarms is nil")
	bad(c.Replicas == nil, "Replicas is nil")
	bad(c.MaxRequestBytes < 0 || c.MaxRequestBytes > math.MaxInt32-grpcOverheadBytes, "MaxRequestBytes is out of range")
	return errors.Join(errs...)
}
