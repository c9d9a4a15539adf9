package config

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
)

// A group is a heading of --help. An option whose meaning depends on another comes after it.
type group struct {
	title   string
	options []option
}

// groups returns every flag that has an effect, on the fields of c.
func (c *Config) groups() []group {
	return []group{
		{"Member", c.memberOptions()}, {"Cluster", c.clusterOptions()}, {"Joining and discovery", c.joinOptions()},
		{"Storage", c.storageOptions()}, {"Client requests", c.requestOptions()},
		{"TLS", c.tlsOptions()}, {"Authentication and HTTP access", c.accessOptions()}, {"Logging and monitoring", c.monitoringOptions()},
		{"Backups", c.backupOptions()}, {"Audit log", c.auditOptions()}, {"Tracing", c.tracingOptions()}, {"Unsafe", c.unsafeOptions()},
		{"Accepting risks", c.riskOptions()},
	}
}

func (c *Config) options() (all []option) {
	for _, g := range c.groups() {
		all = append(all, g.options...)
	}
	return all
}

// option returns the option of a name that exists.
func (c *Config) option(name string) option {
	all := c.options()
	return all[slices.IndexFunc(all, func(o option) bool { return o.name == name })]
}

// defaults has every default, and options are its options. Neither may be set.
var (
	defaults = new(Config)
	options  = func() []option {
		defaults.EnsureDefaults()
		return defaults.options()
	}()
)

func (c *Config) memberOptions() []option {
	return []option{
		textOption("name", "name of this member", &c.Name, checkName).byDefault(DefaultName),
		pathOption("data-dir", "data directory (default NAME.hawser)", &c.DataDir),
		required(urlsOption("listen-client-urls", "URLs to listen on for clients: http(s)://IP:PORT or unix(s):///PATH",
			&c.ListenClientURLs, canListen).byDefault(DefaultClientURL)),
		urlsOption("advertise-client-urls", "client URLs to publish in the member list (default: --listen-client-urls)",
			&c.AdvertiseClientURLs, canAdvertise),
		urlsOption("listen-client-http-urls", "URLs to serve HTTP on; the client URLs then serve only gRPC", &c.ListenClientHTTPURLs, canListen),
		urlsOption("listen-peer-urls", "URLs to listen on for other members", &c.ListenPeerURLs, canListen).byDefault(DefaultPeerURL),
		boolOption("accept-proxies", "admit proxies that have no peer certificate, and open the peer port of a single node", &c.AcceptProxies),
		boolOption("socket-reuse-port", "set SO_REUSEPORT on listeners", &c.SocketOpts.ReusePort),
		boolOption("socket-reuse-address", "set SO_REUSEADDR on listeners", &c.SocketOpts.ReuseAddress),
	}
}

func (c *Config) clusterOptions() []option {
	return []option{
		urlsOption("initial-advertise-peer-urls", "URLs at which other members reach this one",
			&c.InitialAdvertisePeerURLs, canAdvertise).byDefault(DefaultPeerURL),
		textOption("initial-cluster", "members for the first start, NAME=URL[,...] (default: this member alone)", &c.InitialCluster, checkNotBlank),
		textOption("initial-cluster-state", "new to bootstrap a cluster, existing if it already runs",
			&c.InitialClusterState, oneOf(ClusterNew, ClusterExisting)).byDefault(ClusterNew),
		textOption("initial-cluster-token", "distinguishes clusters that are bootstrapped with the same settings",
			&c.InitialClusterToken, checkNotBlank).byDefault(DefaultClusterToken),
		c.replicasOption(),
		textOption("zone", "failure domain of this member; the replicas of a range are spread over zones", &c.Zone, checkZone),
		c.labelOption(),
		invertedOption("strict-reconfig-check", "reject membership changes that would lose quorum", &c.NoStrictReconfigCheck),
		c.maxLearnersOption().byDefault(1),
		millisecondsOption("heartbeat-interval", "Raft heartbeat interval in milliseconds",
			&c.HeartbeatInterval, time.Millisecond, 10*time.Second).byDefault(100),
		millisecondsOption("election-timeout", "Raft election timeout in milliseconds, at least 5 heartbeats",
			&c.ElectionTimeout, time.Millisecond, maxElectionTimeout).byDefault(1000),
		inBytes(automaticOption("snapshot-rate-bytes", "bytes per second for all Raft snapshots that this member sends (default: 96 MiB, more for repairs)",
			&c.SnapshotRateBytes, 1<<16, 1<<40)),
	}
}

func (c *Config) storageOptions() []option {
	return []option{
		inBytes(quotaOption(&c.QuotaBackendBytes)),
		integerOption("shards", "workers that run the ranges (default: cores minus one, from 1 to 16)", &c.Shards, 1, maxShards).byDefault(DefaultShards()),
		inBytes(automaticOption("engine-cache-bytes", "memory for the block cache and memtables, in bytes (default: by load and memory limit)",
			&c.EngineCacheBytes, minEngineBytes, maxEngineCacheBytes)),
		inBytes(automaticOption("engine-memtable-bytes", "memtable size in bytes, at most half of --engine-cache-bytes (default: by store size and memory limit)",
			&c.EngineMemTableBytes, minEngineBytes, maxMemTableBytes)),
		textOption("auto-compaction-mode", "unit of the retention: periodic (time) or revision (count)",
			(*string)(&c.AutoCompactionMode), oneOf(string(Periodic), string(Revision))).byDefault(Periodic),
		{
			name: "auto-compaction-retention", usage: "history to keep: hours, a duration such as 30m, or revisions; 0 disables auto-compaction",
			kind: numberOrText, get: c.formatRetention, set: c.parseRetention, substitute: durationAsRevisions,
		},
		clamped(integerOption("compaction-batch-limit", "revisions to delete in one compaction batch",
			&c.CompactionBatchLimit, 1, math.MaxInt32).byDefault(1000)),
		clamped(switchableDurationOption("compaction-sleep-interval", "minimum pause between compaction batches; 0 for none",
			&c.CompactionSleepInterval, time.Microsecond, time.Hour).byDefault(10 * time.Millisecond)),
		switchableDurationOption("scrub-interval", "time between two background checks of all data; 0 disables them",
			&c.ScrubInterval, 100*time.Millisecond, maxInterval).byDefault(24 * time.Hour),
	}
}

func (c *Config) requestOptions() []option {
	return []option{
		clamped(integerOption("max-txn-ops", "maximum number of operations in a transaction, up to 65536", &c.MaxTxnOps, 1, maxTxnOpsLimit).byDefault(128)),
		inBytes(clamped(integerOption("max-request-bytes", "maximum request size in bytes",
			&c.MaxRequestBytes, 1, maxRequestBytesLimit).byDefault(1536 << 10))),
		inBytes(automaticOption("memory-limit-bytes", "resident memory to stay below, in bytes (default: the limit of the cgroup or the machine)",
			&c.MemoryLimitBytes, 256<<20, 1<<50)),
		inBytes(automaticOption("max-response-bytes", "memory for all large responses in bytes (default: by memory limit, at most 2 GiB)",
			&c.MaxResponseBytes, 16<<20, 1<<40)),
		clamped(integerOption("max-concurrent-streams", "maximum number of gRPC streams per connection",
			&c.MaxConcurrentStreams, 1, math.MaxUint32).byDefault(DefaultMaxConcurrentStreams)),
		clamped(durationOption("grpc-keepalive-min-time", "minimum interval between a client's pings",
			&c.GRPCKeepAliveMinTime, time.Nanosecond, maxInterval).byDefault(5 * time.Second)),
		clamped(switchableDurationOption("grpc-keepalive-interval", "idle time before the server pings a client; 0 disables pings",
			&c.GRPCKeepAliveInterval, time.Second, maxInterval).byDefault(2 * time.Hour)),
		clamped(switchableDurationOption("grpc-keepalive-timeout", "time to wait for a ping reply before closing; 0 for gRPC's default",
			&c.GRPCKeepAliveTimeout, time.Millisecond, maxInterval).byDefault(DefaultGRPCKeepAliveTimeout)),
		clamped(durationOption("watch-progress-notify-interval", "interval between progress notifications on an idle watch",
			&c.WatchProgressNotifyInterval, 10*time.Millisecond, maxInterval).byDefault(10 * time.Minute)),
		clamped(switchableDurationOption("corrupt-check-time", "pause between two full-speed checks of all replicas, beside the scrub; 0 for none",
			&c.CorruptCheckTime, time.Millisecond, maxInterval)),
		invertedOption("enable-grpc-gateway", "serve the API as JSON over HTTP under /v3/", &c.NoGRPCGateway),
	}
}

func (c *Config) accessOptions() []option {
	return []option{
		textOption("auth-token", "token type: simple, or jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION",
			&c.AuthToken, checkAuthToken).byDefault("simple"),
		protective(textOption("initial-root-password", "if authentication is off at a start, enable it before serving, and create root with this password unless it exists; prefer the variable",
			&c.InitialRootPassword, anyValue)),
		clamped(integerOption("auth-token-ttl", "seconds after which an unused simple token expires",
			&c.AuthTokenTTLSeconds, 1, int64(maxInterval/time.Second)).byDefault(300)),
		corrected(integerOption("bcrypt-cost", "bcrypt cost of password hashes; each step doubles the time",
			&c.BcryptCost, 4, 31).byDefault(DefaultBcryptCost), func(int64) int64 { return DefaultBcryptCost }), // as in etcd
		protective(listOption("cors", "origins allowed to make cross-origin HTTP requests; * for any", &c.CORS, checkOrigins).byDefault("*")),
		protective(listOption("host-whitelist", "Host headers allowed in HTTP requests without TLS; * for any",
			&c.HostWhitelist, anyList).byDefault("*")),
	}
}

func (c *Config) monitoringOptions() []option {
	return []option{
		c.logLevelOption().byDefault("info"),
		textOption("log-format", "json or console", &c.LogFormat, oneOf("json", "console")).byDefault("json"),
		substituting(listOption("log-outputs", "default (stderr), stdout, stderr, or file paths",
			&c.LogOutputs, checkLogOutputs).byDefault("default"), journalAsStderr),
		boolOption("enable-log-rotation", "rotate the files in --log-outputs", &c.EnableLogRotation),
		textOption("log-rotation-config-json", "rotation settings; maxsize is in MiB, maxage in days",
			&c.LogRotationJSON, anyValue).byDefault(defaultLogRotation),
		clamped(durationOption("warning-unary-request-duration", "log requests that take longer than this",
			&c.WarningUnaryRequestDuration, time.Nanosecond, maxInterval).byDefault(300 * time.Millisecond)),
		urlsOption("listen-metrics-urls", "additional URLs that serve metrics and health checks", &c.ListenMetricsURLs, canListen),
		substituting(textOption("metrics", "basic, or extensive to add gRPC latency histograms", &c.Metrics,
			oneOf("basic", "extensive")).byDefault("basic"), func(string) string { return "basic" }),
		invertedOption("enable-ui", "serve the read-only web console at /ui", &c.NoConsole),
		boolOption("enable-pprof", "serve profiles at /debug/pprof", &c.EnablePprof),
	}
}

func (c *Config) unsafeOptions() []option {
	return []option{
		boolOption("force-new-cluster", "after a loss of quorum, start a new cluster of this member alone from its data", &c.ForceNewCluster),
		boolOption("unsafe-no-fsync", "disable fsync; a machine crash loses data", &c.UnsafeNoFsync),
	}
}

const defaultLogRotation = `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`

func pathOption(name, usage string, field *string) option {
	o := textOption(name, usage, field, checkPath)
	o.kind = filePath
	o.path = field
	return o
}

// durationAsRevisions reads a duration in revision mode as etcd does: by its nanoseconds.
func durationAsRevisions(text string) string {
	d, err := time.ParseDuration(text)
	if err != nil {
		return ""
	}
	return strconv.FormatInt(int64(d), 10)
}

func quotaOption(field *int64) option {
	const usage = "reject puts once the store uses this many bytes; 0 or less for no quota"
	return fieldOption("quota-backend-bytes", usage, number, field, func(v int64) string { return fmt.Sprint(v) }, func(text string) (int64, error) {
		v, ok := parseInteger(text)
		if !ok {
			return 0, errors.New("must be a whole number of bytes")
		}
		return v, nil
	})
}

func (c *Config) parseRetention(text string) error {
	n, err := strconv.ParseInt(text, 10, 64)
	isNumber := err == nil
	if c.AutoCompactionMode == Revision {
		if !isNumber || n < 0 {
			return errors.New("must be a number of revisions, 0 or more, in revision mode")
		}
		c.AutoCompactionRevisions = n
		return nil
	}
	maxHours := int64(maxRetention / time.Hour)
	window, err := clock.ParseDuration(text)
	if isNumber {
		window, err = time.Duration(min(max(n, -1), maxHours+1))*time.Hour, nil
	}
	if err != nil || window < 0 || window > maxRetention {
		return fmt.Errorf("must be a number of hours from 0 to %d, or a duration such as 30m, in periodic mode", maxHours)
	}
	if window > 0 {
		window = max(window, minRetention)
	}
	c.AutoCompactionWindow = window
	return nil
}

func (c *Config) formatRetention() string {
	if c.AutoCompactionMode == Revision {
		return strconv.FormatInt(c.AutoCompactionRevisions, 10)
	}
	return c.AutoCompactionWindow.String()
}

// checkAuthToken finds what is no list of options; the server finds what is wrong in
// them when it reads the keys.
func checkAuthToken(s string) error {
	words := strings.Split(s, ",")
	wrong := words[0] != "simple" && words[0] != "jwt"
	seen := map[string]bool{}
	for _, w := range words[1:] {
		name, value, ok := strings.Cut(w, "=")
		wrong = wrong || !ok || seen[name] || strings.Contains(value, "=")
		seen[name] = true
	}
	if wrong {
		return errors.New("must be simple, or jwt and its options, each once: jwt,sign-method=RS256,priv-key=FILE")
	}
	return nil
}

func checkNotBlank(s string) error {
	if strings.TrimSpace(s) == "" {
		return errEmpty
	}
	return nil
}

func checkName(s string) error {
	if len(s) > 255 || strings.ContainsAny(s, "=,") || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return errors.New("must be at most 255 bytes, without '=', ',' and control characters")
	}
	return checkNotBlank(s)
}

func checkPath(s string) error {
	if strings.ContainsRune(s, 0) {
		return errors.New("must not contain a NUL byte")
	}
	return checkNotBlank(s)
}

// checkOrigins wants origins as browsers send them.
func checkOrigins(origins []string) error {
	for _, o := range origins {
		u, err := url.Parse(o)
		if o != "*" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.Scheme+"://"+u.Host != o) {
			return fmt.Errorf("%q must be http://host or https://host, with the port if it is not the usual one", o)
		}
	}
	return nil
}
