// Package config is the configuration of a Hawser server: a plain struct, and
// the three places it is read from (command line, ETCD_* environment, file).
//
// Names, meanings and defaults are etcd's wherever etcd has the option, so
// that an operator's unit file or static pod works unchanged. An option of
// etcd that has no effect gets a warning; see options.go for the table and
// unsupported.go for those without effect.
package config

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"runtime"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/internal/risk"
)

// Disabled is the value of a duration that is switched off. It is not zero,
// because a zero field means "the default"; on the command line it is 0, as in
// etcd.
const Disabled time.Duration = -1

// Defaults that more than their option needs. They are those of etcd 3.7, except DefaultMaxResponseBytes.
const (
	DefaultName                 = "default"
	DefaultClientURL            = "http://localhost:2379"
	DefaultPeerURL              = "http://localhost:2380"
	DefaultClusterToken         = "etcd-cluster"
	DefaultMaxResponseBytes     = 2 << 30
	DefaultGRPCKeepAliveTimeout = 20 * time.Second
	DefaultBcryptCost           = 10

	// DefaultMaxConcurrentStreams bounds the streams of one connection. etcd
	// has no bound; a client that opens streams without end then takes the
	// server's memory. 16,384 is above what one Kubernetes API server opens.
	DefaultMaxConcurrentStreams = 16384
)

// DefaultShards leaves one core to requests and the network, because workers that compete with them
// only make rounds smaller. More than 16 would wait for the engine and the sequencer.
func DefaultShards() int { return min(max(runtime.GOMAXPROCS(0)-1, 1), 16) }

// The values of --initial-cluster-state.
const (
	ClusterNew      = "new"
	ClusterExisting = "existing"
)

// Bounds of what is accepted. They are wide: they catch a slip of the unit or
// of the sign, not a choice.
const (
	maxRequestBytesLimit = 512 << 20
	maxShards            = 256
	maxReplicas          = 7
	minEngineBytes       = 1 << 20
	maxEngineCacheBytes  = 1 << 40
	maxMemTableBytes     = 1 << 30
	maxTxnOpsLimit       = 1 << 16
	maxElectionTimeout   = 50 * time.Second // as in etcd
	minRetention         = time.Millisecond
	maxRetention         = 250 * 365 * 24 * time.Hour
	maxInterval          = 365 * 24 * time.Hour

	// warnRequestBytes is where etcd warns that requests are large.
	warnRequestBytes = 10 << 20
)

// AutoCompactionMode says what AutoCompaction's retention counts.
type AutoCompactionMode string

// The modes of --auto-compaction-mode.
const (
	// Periodic keeps the revisions of a window of time.
	Periodic AutoCompactionMode = "periodic"
	// Revision keeps a number of revisions.
	Revision AutoCompactionMode = "revision"
)

// Config is the configuration of one server. The zero value of a field means
// its default; EnsureDefaults fills it in, Validate finds what is wrong.
type Config struct {
	// Name of the node, as MemberList shows it.
	Name string
	// DataDir holds everything the node keeps; "<name>.hawser" by default. One
	// process at a time.
	DataDir string

	// ListenClientURLs are the addresses for clients: gRPC, and HTTP unless
	// ListenClientHTTPURLs is set. The host is an IP address or "localhost";
	// port 0 lets the system choose. unix:///path is a Unix socket.
	ListenClientURLs []url.URL
	// AdvertiseClientURLs are what MemberList tells clients to connect to. By
	// default ListenClientURLs, if these can be connected to: a wildcard
	// address needs an explicit value. A port 0 is replaced by the real port
	// when it is known.
	AdvertiseClientURLs []url.URL
	// ListenClientHTTPURLs moves HTTP away from ListenClientURLs when set.
	ListenClientHTTPURLs []url.URL
	// ListenMetricsURLs are further addresses for /metrics, /health, /livez and
	// /readyz. None by default.
	ListenMetricsURLs []url.URL

	// SocketOpts apply to all TCP listeners.
	SocketOpts transport.SocketOpts

	// ListenPeerURLs are where a node of several listens for the others, and
	// InitialAdvertisePeerURLs where they connect to. A server of one node opens no
	// peer port; what it advertises is what MemberList shows.
	ListenPeerURLs           []url.URL
	InitialAdvertisePeerURLs []url.URL
	// InitialCluster is "name=peer-url[,...]": all nodes of a new cluster, this one
	// among them. A data directory with data knows its cluster itself.
	InitialCluster string
	// InitialClusterState is ClusterNew, or ClusterExisting: a node without data then joins
	// the others of InitialCluster. A directory with data ignores it, as in etcd.
	InitialClusterState string
	// InitialClusterToken keeps apart clusters that are made from the same
	// settings, if they have several nodes: the id of one that is alone is random.
	InitialClusterToken string
	// Join are the peer URLs that a node without data asks for its cluster, instead of InitialCluster.
	// AcceptJoins lets such nodes change the members through this one.
	Join        []url.URL
	AcceptJoins bool
	Discovery   Discovery

	// Replicas is how many nodes of a new cluster hold each range: all of them if there
	// are fewer. It must be the same on all nodes. The default is ReplicasAuto.
	Replicas int
	// NoStrictReconfigCheck allows membership changes that would cost the cluster its quorum.
	NoStrictReconfigCheck bool
	// Zone is the failure domain of this member, or empty.
	Zone string
	// Labels are written as KEY=VALUE, and may include the zone. Read both with ApplyLabels.
	Labels []string
	// MaxLearners bounds the learner members, NoLearners for none. Read it with LearnerLimit.
	MaxLearners int
	// ForceNewCluster makes a member whose cluster has no quorum the only member of a new cluster.
	ForceNewCluster bool
	// Force is the risks that it accepts. BackupConfig has the option for AllowExposedKeys.
	Force risk.Consent
	// AllowCorruptData lets the member import the directory of an etcd that had a CORRUPT alarm.
	AllowCorruptData bool
	// Backups has the flags of scheduled backups and of --restore-from.
	Backups BackupConfig
	// AcceptProxies admits standalone proxies that have no peer certificate, although clients need a
	// credential. It also opens the peer port of a single node. That of a larger cluster is always open.
	AcceptProxies bool
	// AllowAnonymous lets a standalone proxy serve clients without the certificate that the members demand, and
	// `recover serve` serve a directory to callers without a peer's.
	AllowAnonymous bool
	// AllowLessProtection lets a standalone proxy lack another protection of the members.
	AllowLessProtection bool
	// Given names the options that the operator has set for a standalone proxy, perhaps to their defaults.
	Given []string
	// SnapshotRateBytes bounds the bytes a second of all snapshots that this node sends. 0 leaves that to the node.
	SnapshotRateBytes int64

	// ClientTLS protects the addresses for clients, and those for metrics, that are https
	// or unixs; ClientAutoTLS generates the certificate if it has none.
	ClientTLS     transport.TLSInfo
	ClientAutoTLS bool
	// PeerTLS and PeerAutoTLS do the same for the connections between nodes, if the URLs
	// of --initial-cluster are https.
	PeerTLS     transport.TLSInfo
	PeerAutoTLS bool
	// CipherSuites, TLSMinVersion and TLSMaxVersion bound what is negotiated: names as in
	// Go, "TLS1.2" and "TLS1.3". Empty: Go decides, but TLS1.2 is the oldest.
	CipherSuites                 []string
	TLSMinVersion, TLSMaxVersion string
	// SelfSignedCertYears is how long a generated certificate is valid.
	SelfSignedCertYears int

	// HeartbeatInterval is Raft's tick, ElectionTimeout the silence after which
	// a follower stands for election; at least five heartbeats, at most 50 s.
	HeartbeatInterval time.Duration
	ElectionTimeout   time.Duration

	// QuotaBackendBytes is the size of what is in use in the store at which puts are
	// refused and NOSPACE is raised. Zero, the default, or negative: no quota, the disk is the bound;
	// etcd's default of 2 GiB guards against a store that it would have to keep
	// in memory, which Hawser does not.
	QuotaBackendBytes int64
	// Shards is how many workers the ranges are spread over; see DefaultShards.
	Shards int
	// EngineCacheBytes bounds the engine's memory: blocks of tables that were read,
	// and memtables. It is taken as it is needed.
	// 0, here and below, follows the size of the store and the memory limit.
	EngineCacheBytes int64
	// EngineMemTableBytes is how much of what was written is gathered in memory
	// before it goes to a table, at most half of EngineCacheBytes.
	EngineMemTableBytes int64
	// MaxTxnOps bounds the operations of a transaction, per list (etcd/T1).
	MaxTxnOps int
	// MaxRequestBytes bounds a request as it is stored (etcd/X7).
	MaxRequestBytes int
	// MaxResponseBytes bounds the memory that large responses hold together. etcd
	// has no such bound. 0: a part of the memory limit, at most DefaultMaxResponseBytes.
	MaxResponseBytes int64
	// MemoryLimitBytes is the resident memory that the process aims to stay below. 0: that of its
	// cgroup or machine.
	MemoryLimitBytes int64
	// MaxConcurrentStreams bounds the gRPC streams of one client connection.
	MaxConcurrentStreams uint32

	// GRPCKeepAliveMinTime is the shortest interval of pings that a client is
	// allowed (etcd/X10).
	GRPCKeepAliveMinTime time.Duration
	// GRPCKeepAliveInterval is how long a connection may be silent before the
	// server pings it; Disabled: never.
	GRPCKeepAliveInterval time.Duration
	// GRPCKeepAliveTimeout is how long the server waits for the answer to its
	// ping before it closes the connection; Disabled: as long as gRPC does.
	GRPCKeepAliveTimeout time.Duration

	// AutoCompactionMode and the retention that belongs to it. No automatic
	// compaction when the retention is zero.
	AutoCompactionMode AutoCompactionMode
	// AutoCompactionWindow is the retention in Periodic mode.
	AutoCompactionWindow time.Duration
	// AutoCompactionRevisions is the retention in Revision mode.
	AutoCompactionRevisions int64
	// CompactionBatchLimit is how many revisions one step of a compaction
	// removes; CompactionSleepInterval is the pause between two steps, Disabled
	// for none.
	CompactionBatchLimit    int
	CompactionSleepInterval time.Duration

	// WatchProgressNotifyInterval is how often an idle watcher that asked for
	// progress notifications gets one.
	WatchProgressNotifyInterval time.Duration
	// CorruptCheckTime is the pause between two comparisons of all replicas. 0 or Disabled: none.
	CorruptCheckTime time.Duration
	// ScrubInterval is the time between two scrubs of a key. Disabled: the node starts none.
	ScrubInterval time.Duration

	// AuthToken is the kind of the tokens that users get for their passwords: simple, or
	// jwt and its options (etcd/A4). Nobody needs one before authentication is turned on.
	AuthToken string
	// InitialRootPassword, unless empty, makes a server that finds authentication off turn it on before
	// it serves any client. Root gets this password only if that user does not exist.
	InitialRootPassword string
	// AuthTokenTTLSeconds is after how many seconds without use a simple token ends.
	AuthTokenTTLSeconds int64
	// BcryptCost is the cost of the hash of a password, 4 to 31.
	BcryptCost int

	// LogLevel is debug, info, warn, error, panic or fatal.
	LogLevel string
	// LogFormat is json or console.
	LogFormat string
	// LogOutputs are default (stderr), stderr, stdout, or paths of files that
	// are appended to.
	LogOutputs []string
	// EnableLogRotation rotates the files among them. LogRotationJSON holds the settings, with
	// the keys of lumberjack.Logger.
	EnableLogRotation bool
	LogRotationJSON   string

	// CORS are the origins whose pages may read what HTTP addresses answer, and HostWhitelist
	// the names that clients may use for this node without TLS; "*" is any.
	CORS, HostWhitelist []string
	// NoGRPCGateway: the HTTP addresses are without etcd's JSON gateway.
	NoGRPCGateway bool
	// NoConsole turns off the web console at /ui.
	NoConsole bool
	// EnablePprof serves /debug/pprof on the HTTP addresses.
	EnablePprof bool
	// Metrics is basic, or extensive for latency histograms of every gRPC
	// method.
	Metrics string
	// WarningUnaryRequestDuration is the time from which a unary request is
	// logged as slow.
	WarningUnaryRequestDuration time.Duration

	Audit   Audit
	Tracing Tracing

	// UnsafeNoFsync never waits for the disk. A crash of the machine loses
	// data. For tests.
	UnsafeNoFsync bool
}

// EnsureDefaults fills in every field that is zero.
func (c *Config) EnsureDefaults() {
	for _, o := range c.options() {
		if o.fallback != "" && o.isZero() {
			if err := o.set(o.fallback); err != nil {
				panic(fmt.Sprintf("config: default of --%s: %v", o.name, err))
			}
		}
	}
	// These depend on other fields.
	c.DataDir = cmp.Or(c.DataDir, c.Name+".hawser")
	if len(c.AdvertiseClientURLs) == 0 && firstWildcard(c.ListenClientURLs) == nil {
		c.AdvertiseClientURLs = c.ListenClientURLs
	}
	if c.InitialCluster == "" {
		c.InitialCluster = formatCluster(c.Name, c.InitialAdvertisePeerURLs)
	}
}

// ServerKeepalive returns GRPCKeepAliveInterval and GRPCKeepAliveTimeout as a
// gRPC server takes them: "never" is a time that does not come, and a timeout
// that is switched off is gRPC's own, because there is none without an end.
func (c *Config) ServerKeepalive() (interval, timeout time.Duration) {
	interval, timeout = c.GRPCKeepAliveInterval, c.GRPCKeepAliveTimeout
	if interval == Disabled {
		interval = math.MaxInt64
	}
	if timeout == Disabled {
		timeout = DefaultGRPCKeepAliveTimeout
	}
	return interval, timeout
}

// Warnings are what an operator should know about a valid configuration.
func (c *Config) Warnings() []string {
	var w []string
	if c.MaxRequestBytes > warnRequestBytes {
		w = append(w, fmt.Sprintf("--max-request-bytes=%d is above %d: requests that large delay all others", c.MaxRequestBytes, warnRequestBytes))
	}
	if c.MaxConcurrentStreams == math.MaxUint32 {
		w = append(w, "--max-concurrent-streams is unlimited: one connection can exhaust memory")
	}
	if c.Backups.AllowExposedKeys {
		w = append(w, "--allow-exposed-keys is set: remove it after the restore, recovery or snapshot, or it also applies to the next one")
	}
	if c.ForceNewCluster {
		w = append(w, "--force-new-cluster is set: remove it after the recovery; it has no effect on a single node")
	}
	if c.EnableLogRotation && !slices.ContainsFunc(c.LogOutputs, isLogFile) {
		w = append(w, "--enable-log-rotation has no effect: --log-outputs names no file")
	}
	w = append(w, c.bootstrapWarnings()...)
	if c.Audit.Reads && c.Audit.Path == "" {
		w = append(w, "--audit-log-reads has no effect without --audit-log-path")
	}
	if c.UnsafeNoFsync {
		w = append(w, "--unsafe-no-fsync is set: a crash of the machine will lose data")
	}
	return append(w, c.tlsWarnings()...)
}
