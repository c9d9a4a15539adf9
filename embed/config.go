package embed

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
)

const defaultMemoryLimitBytes = 512 << 20

// Config configures a server. The fields up to LogOutputs have the names and meanings of those in
// etcd's package embed. A zero field takes the default of its server flag, unless it says otherwise.
// ETCD_* environment variables are not read.
type Config struct {
	// Name is the member's name.
	Name string
	// Dir is the data directory. One of etcd is imported, as by the binary.
	Dir string

	// The URLs to listen on. An empty list opens no listener. A member of a cluster needs ListenPeerUrls.
	ListenClientUrls, ListenClientHttpUrls, ListenMetricsUrls, ListenPeerUrls []url.URL
	// The URLs in the member list.
	AdvertiseClientUrls, AdvertisePeerUrls []url.URL
	// The certificates of the listeners.
	ClientTLSInfo, PeerTLSInfo transport.TLSInfo

	// InitialCluster lists the members for the first start, as NAME=URL[,...]. Empty: this one alone.
	InitialCluster      string
	InitialClusterToken string
	// ClusterState is "new" or "existing".
	ClusterState    string
	ForceNewCluster bool
	// The heartbeat interval and the election timeout, in milliseconds.
	TickMs, ElectionMs uint

	// QuotaBackendBytes limits the size of the store. 0: no limit.
	QuotaBackendBytes          int64
	MaxTxnOps, MaxRequestBytes uint
	// AutoCompactionMode is "periodic" or "revision".
	AutoCompactionMode string
	// AutoCompactionRetention is a duration such as "30m", or a number of hours or of revisions.
	AutoCompactionRetention     string
	WatchProgressNotifyInterval time.Duration
	// UnsafeNoFsync loses data if the machine crashes.
	UnsafeNoFsync bool

	// LogLevel and LogOutputs apply only if Logger is nil.
	LogLevel   string
	LogOutputs []string

	// Logger receives the log of the server and of its in-process clients.
	Logger *zap.Logger
	// Registerer, unless nil, has the server's metrics while it runs, without those of the Go runtime
	// and the process. Servers that share one need a label each: see prometheus.WrapRegistererWith.
	Registerer prometheus.Registerer
	// MemoryLimitBytes is the budget from which the server sizes its caches, queues and responses:
	// 512 MiB by default, and at least 256 MiB. Memory is taken only as needed.
	MemoryLimitBytes int64
	// OnFatal, unless nil, is called before a fatal disk error of any server ends the process with
	// exit code 1. It has two seconds, and must not use a server.
	OnFatal func(cause error)

	// Flags are flags of the hawser binary, such as "--shards=2". They override the fields.
	Flags []string

	// file has all settings of ConfigFromFile, also those without a field.
	file         config.Config
	fileWarnings []string
}

// NewConfig returns the configuration of a single server without any listener.
func NewConfig() *Config {
	return &Config{Name: config.DefaultName, MemoryLimitBytes: defaultMemoryLimitBytes}
}

// ConfigFromFile reads a configuration file in etcd's format. As for the binary, client and peer URLs
// that it omits default to localhost:2379 and localhost:2380; clear the fields for no listener.
// Start checks that the settings agree with each other, and logs those that have no effect.
func ConfigFromFile(path string) (*Config, error) {
	if path == "" {
		return nil, errors.New("embed: the path of the config file is empty")
	}
	source, _, err := parseFlags([]string{"--config-file=" + path})
	if err != nil {
		return nil, err
	}
	source.Partial = true
	f, warnings, err := source.Load(nil)
	if err != nil {
		return nil, fmt.Errorf("embed: %w", err)
	}
	defaults := f
	defaults.EnsureDefaults()
	c := &Config{
		file: f, fileWarnings: warnings, Name: defaults.Name, Dir: f.DataDir,
		ListenClientUrls: defaults.ListenClientURLs, ListenPeerUrls: defaults.ListenPeerURLs,
		ListenClientHttpUrls: f.ListenClientHTTPURLs, ListenMetricsUrls: f.ListenMetricsURLs,
		AdvertiseClientUrls: f.AdvertiseClientURLs, AdvertisePeerUrls: f.InitialAdvertisePeerURLs,
		ClientTLSInfo: f.ClientTLS, PeerTLSInfo: f.PeerTLS,
		InitialCluster: f.InitialCluster, InitialClusterToken: f.InitialClusterToken,
		ClusterState: f.InitialClusterState, ForceNewCluster: f.ForceNewCluster,
		TickMs: uint(f.HeartbeatInterval.Milliseconds()), ElectionMs: uint(f.ElectionTimeout.Milliseconds()),
		QuotaBackendBytes: f.QuotaBackendBytes, MaxTxnOps: uint(f.MaxTxnOps), MaxRequestBytes: uint(f.MaxRequestBytes),
		AutoCompactionMode: string(f.AutoCompactionMode), WatchProgressNotifyInterval: f.WatchProgressNotifyInterval,
		UnsafeNoFsync: f.UnsafeNoFsync, LogLevel: f.LogLevel, LogOutputs: f.LogOutputs,
		MemoryLimitBytes: cmp.Or(f.MemoryLimitBytes, defaultMemoryLimitBytes),
	}
	if f.AutoCompactionRevisions > 0 {
		c.AutoCompactionRetention = strconv.FormatInt(f.AutoCompactionRevisions, 10)
	} else if f.AutoCompactionWindow > 0 {
		c.AutoCompactionRetention = f.AutoCompactionWindow.String()
	}
	return c, nil
}

func parseFlags(args []string) (*config.Source, *pflag.FlagSet, error) {
	flags := pflag.NewFlagSet("embed", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	source := config.NewSource(flags)
	if err := flags.Parse(args); err != nil {
		return nil, nil, err
	}
	if flags.NArg() > 0 {
		return nil, nil, fmt.Errorf("%q is not a flag of the form --name=value", flags.Arg(0))
	}
	return source, flags, nil
}

// resolve returns the node's complete configuration, with the binary's checks and warnings.
func (c *Config) resolve() (_ config.Config, warnings []string, _ error) {
	base, args := c.fields()
	source, flags, err := parseFlags(append(args, c.Flags...))
	if err != nil {
		return config.Config{}, nil, err
	}
	if flags.Changed("config-file") {
		return config.Config{}, nil, errors.New("use ConfigFromFile instead of --config-file")
	}
	source.Base, source.HasData = base, datadir.HasData
	n, warnings, err := source.Load(nil)
	omitted := func(field []url.URL, flag string) bool {
		return len(field) == 0 && flags.Lookup(flag).Value.String() == ""
	}
	if omitted(c.ListenClientUrls, "listen-client-urls") {
		n.ListenClientURLs = nil
		if omitted(c.AdvertiseClientUrls, "advertise-client-urls") {
			n.AdvertiseClientURLs = nil
		}
	}
	if omitted(c.ListenPeerUrls, "listen-peer-urls") {
		n.ListenPeerURLs = nil
	}
	return n, slices.Concat(c.fileWarnings, warnings), err
}

// fields applies the fields to the file's settings. Those that a flag parses or clamps are returned as flags.
func (c *Config) fields() (n config.Config, flags []string) {
	n = c.file
	n.Name, n.DataDir = c.Name, c.Dir
	n.ListenClientURLs, n.ListenClientHTTPURLs = slices.Clone(c.ListenClientUrls), slices.Clone(c.ListenClientHttpUrls)
	n.ListenMetricsURLs, n.ListenPeerURLs = slices.Clone(c.ListenMetricsUrls), slices.Clone(c.ListenPeerUrls)
	n.AdvertiseClientURLs, n.InitialAdvertisePeerURLs = slices.Clone(c.AdvertiseClientUrls), slices.Clone(c.AdvertisePeerUrls)
	n.ClientTLS, n.PeerTLS = c.ClientTLSInfo, c.PeerTLSInfo
	n.InitialCluster, n.InitialClusterToken = c.InitialCluster, c.InitialClusterToken
	n.InitialClusterState, n.ForceNewCluster = c.ClusterState, c.ForceNewCluster
	n.QuotaBackendBytes, n.UnsafeNoFsync = c.QuotaBackendBytes, c.UnsafeNoFsync
	n.AutoCompactionMode, n.WatchProgressNotifyInterval = config.AutoCompactionMode(c.AutoCompactionMode), c.WatchProgressNotifyInterval
	n.LogLevel, n.LogOutputs = c.LogLevel, slices.Clone(c.LogOutputs)
	n.MemoryLimitBytes = cmp.Or(c.MemoryLimitBytes, defaultMemoryLimitBytes)

	n.AutoCompactionWindow, n.AutoCompactionRevisions = 0, 0
	n.HeartbeatInterval, n.ElectionTimeout, n.MaxTxnOps, n.MaxRequestBytes = 0, 0, 0, 0
	flags = []string{"--auto-compaction-retention=" + c.AutoCompactionRetention}
	for name, value := range map[string]uint{
		"heartbeat-interval": c.TickMs, "election-timeout": c.ElectionMs, "max-txn-ops": c.MaxTxnOps, "max-request-bytes": c.MaxRequestBytes,
	} {
		if value != 0 {
			flags = append(flags, fmt.Sprintf("--%s=%d", name, min(value, math.MaxInt)))
		}
	}
	return n, flags
}
