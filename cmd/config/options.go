package config

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/timing/durations"
)

// A group is a heading of --help. An option whose meaning depends on another comes after it.
type group struct {
	title   string
	options []option
}

var groups = []group{
	{"Member", memberOptions}, {"Cluster", clusterOptions}, {"Joining and discovery", joinOptions},
	{"Storage", storageOptions}, {"Client requests", requestOptions},
	{"TLS", tlsOptions}, {"Authentication and HTTP access", accessOptions}, {"Logging and monitoring", monitoringOptions},
	{"Backups", backupOptions}, {"Audit log", auditOptions}, {"Tracing", tracingOptions}, {"Unsafe", unsafeOptions},
	{"Accepting risks", riskOptions},
}

// options is every flag that has an effect.
var options = func() (all []option) {
	for _, g := range groups {
		all = append(all, g.options...)
	}
	return all
}()

var memberOptions = []option{
	textOption("name", "name of this member", func(c *Config) *string { return &c.Name }, checkName),
	pathOption("data-dir", "data directory (default NAME.hawser)", func(c *Config) *string { return &c.DataDir }),
	required(urlsOption("listen-client-urls", "URLs to listen on for clients: http(s)://IP:PORT or unix(s):///PATH",
		func(c *Config) *[]url.URL { return &c.ListenClientURLs }, canListen)),
	urlsOption("advertise-client-urls", "client URLs to publish in the member list (default: --listen-client-urls)",
		func(c *Config) *[]url.URL { return &c.AdvertiseClientURLs }, canAdvertise),
	optional(urlsOption("listen-client-http-urls", "URLs to serve HTTP on; the client URLs then serve only gRPC",
		func(c *Config) *[]url.URL { return &c.ListenClientHTTPURLs }, canListen)),
	urlsOption("listen-peer-urls", "URLs to listen on for other members",
		func(c *Config) *[]url.URL { return &c.ListenPeerURLs }, canListen),
	boolOption("accept-proxies", "admit proxies that have no peer certificate, and open the peer port of a single node", func(c *Config) *bool { return &c.AcceptProxies }),
	boolOption("socket-reuse-port", "set SO_REUSEPORT on listeners", func(c *Config) *bool { return &c.SocketOpts.ReusePort }),
	boolOption("socket-reuse-address", "set SO_REUSEADDR on listeners", func(c *Config) *bool { return &c.SocketOpts.ReuseAddress }),
}

var clusterOptions = []option{
	urlsOption("initial-advertise-peer-urls", "URLs at which other members reach this one",
		func(c *Config) *[]url.URL { return &c.InitialAdvertisePeerURLs }, canAdvertise),
	textOption("initial-cluster", "members for the first start, NAME=URL[,...] (default: this member alone)",
		func(c *Config) *string { return &c.InitialCluster }, checkNotBlank),
	textOption("initial-cluster-state", "new to bootstrap a cluster, existing if it already runs",
		func(c *Config) *string { return &c.InitialClusterState }, oneOf(ClusterNew, ClusterExisting)),
	textOption("initial-cluster-token", "distinguishes clusters that are bootstrapped with the same settings",
		func(c *Config) *string { return &c.InitialClusterToken }, checkNotBlank),
	replicasOption(),
	textOption("zone", "failure domain of this member; the replicas of a range are spread over zones",
		func(c *Config) *string { return &c.Zone }, checkZone),
	inverted(boolOption("strict-reconfig-check", "reject membership changes that would lose quorum", func(c *Config) *bool { return &c.NoStrictReconfigCheck })),
	maxLearnersOption(),
	millisecondsOption("heartbeat-interval", "Raft heartbeat interval in milliseconds",
		func(c *Config) *time.Duration { return &c.HeartbeatInterval }, time.Millisecond, 10*time.Second),
	millisecondsOption("election-timeout", "Raft election timeout in milliseconds, at least 5 heartbeats",
		func(c *Config) *time.Duration { return &c.ElectionTimeout }, time.Millisecond, maxElectionTimeout),
	inBytes(integerOption("snapshot-rate-bytes", "bytes per second for all Raft snapshots that this member sends",
		func(c *Config) *int64 { return &c.SnapshotRateBytes }, 1<<16, 1<<40)),
}

var storageOptions = []option{
	inBytes(quotaOption()),
	integerOption("shards", "workers that run the ranges (default: cores minus one, from 1 to 16)",
		func(c *Config) *int { return &c.Shards }, 1, maxShards),
	inBytes(automaticOption("engine-cache-bytes", "memory for the block cache and memtables, in bytes (default: by load and memory limit)",
		func(c *Config) *int64 { return &c.EngineCacheBytes }, minEngineBytes, maxEngineCacheBytes)),
	inBytes(automaticOption("engine-memtable-bytes", "memtable size in bytes, at most half of --engine-cache-bytes (default: by store size and memory limit)",
		func(c *Config) *int64 { return &c.EngineMemTableBytes }, minEngineBytes, maxMemTableBytes)),
	textOption("auto-compaction-mode", "unit of the retention: periodic (time) or revision (count)",
		func(c *Config) *string { return (*string)(&c.AutoCompactionMode) }, oneOf(string(Periodic), string(Revision))),
	{
		name: "auto-compaction-retention", usage: "history to keep: hours, a duration such as 30m, or revisions; 0 disables auto-compaction",
		kind: numberOrText, get: formatRetention, set: parseRetention, substitute: durationAsRevisions,
	},
	clamped(integerOption("compaction-batch-limit", "revisions to delete in one compaction batch",
		func(c *Config) *int { return &c.CompactionBatchLimit }, 1, math.MaxInt32)),
	clamped(switchableDurationOption("compaction-sleep-interval", "minimum pause between compaction batches; 0 for none",
		func(c *Config) *time.Duration { return &c.CompactionSleepInterval }, time.Microsecond, time.Hour)),
	switchableDurationOption("scrub-interval", "time between two background checks of all data; 0 disables them",
		func(c *Config) *time.Duration { return &c.ScrubInterval }, 100*time.Millisecond, maxInterval),
}

var requestOptions = []option{
	clamped(integerOption("max-txn-ops", "maximum number of operations in a transaction",
		func(c *Config) *int { return &c.MaxTxnOps }, 1, maxTxnOpsLimit)),
	inBytes(clamped(integerOption("max-request-bytes", "maximum request size in bytes",
		func(c *Config) *int { return &c.MaxRequestBytes }, 1, maxRequestBytesLimit))),
	inBytes(automaticOption("memory-limit-bytes", "resident memory to stay below, in bytes (default: the limit of the cgroup or the machine)",
		func(c *Config) *int64 { return &c.MemoryLimitBytes }, 256<<20, 1<<50)),
	inBytes(automaticOption("max-response-bytes", "memory for all large responses in bytes (default: by memory limit, at most 2 GiB)",
		func(c *Config) *int64 { return &c.MaxResponseBytes }, 16<<20, 1<<40)),
	clamped(integerOption("max-concurrent-streams", "maximum number of gRPC streams per connection",
		func(c *Config) *uint32 { return &c.MaxConcurrentStreams }, 1, math.MaxUint32)),
	clamped(durationOption("grpc-keepalive-min-time", "minimum interval between a client's pings",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveMinTime }, time.Nanosecond, maxInterval)),
	clamped(switchableDurationOption("grpc-keepalive-interval", "idle time before the server pings a client; 0 disables pings",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveInterval }, time.Second, maxInterval)),
	clamped(switchableDurationOption("grpc-keepalive-timeout", "time to wait for a ping reply before closing; 0 for gRPC's default",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveTimeout }, time.Millisecond, maxInterval)),
	clamped(durationOption("watch-progress-notify-interval", "interval between progress notifications on an idle watch",
		func(c *Config) *time.Duration { return &c.WatchProgressNotifyInterval }, 10*time.Millisecond, maxInterval)),
	clamped(switchableDurationOption("corrupt-check-time", "pause between two full-speed checks of all replicas, beside the scrub; 0 for none",
		func(c *Config) *time.Duration { return &c.CorruptCheckTime }, time.Millisecond, maxInterval)),
	inverted(boolOption("enable-grpc-gateway", "serve the API as JSON over HTTP under /v3/", func(c *Config) *bool { return &c.NoGRPCGateway })),
}

var accessOptions = []option{
	textOption("auth-token", "token type: simple, or jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION",
		func(c *Config) *string { return &c.AuthToken }, checkAuthToken),
	protective(optional(textOption("initial-root-password", "if authentication is off at a start, give root this password and enable it before serving; prefer the variable",
		func(c *Config) *string { return &c.InitialRootPassword }, anyValue))),
	clamped(integerOption("auth-token-ttl", "seconds after which an unused simple token expires",
		func(c *Config) *int64 { return &c.AuthTokenTTLSeconds }, 1, int64(maxInterval/time.Second))),
	substituting(integerOption("bcrypt-cost", "bcrypt cost of password hashes; each step doubles the time",
		func(c *Config) *int { return &c.BcryptCost }, 4, 31), defaultBcryptCost),
	protective(optional(listOption("cors", "origins allowed to make cross-origin HTTP requests; * for any",
		func(c *Config) *[]string { return &c.CORS }, checkOrigins))),
	protective(optional(listOption("host-whitelist", "Host headers allowed in HTTP requests without TLS; * for any",
		func(c *Config) *[]string { return &c.HostWhitelist }, anyList))),
}

var monitoringOptions = []option{
	logLevelOption(),
	textOption("log-format", "json or console", func(c *Config) *string { return &c.LogFormat }, oneOf("json", "console")),
	substituting(listOption("log-outputs", "default (stderr), stdout, stderr, or file paths",
		func(c *Config) *[]string { return &c.LogOutputs }, checkLogOutputs), journalAsStderr),
	boolOption("enable-log-rotation", "rotate the files in --log-outputs", func(c *Config) *bool { return &c.EnableLogRotation }),
	optional(textOption("log-rotation-config-json", "rotation settings; maxsize is in MiB, maxage in days",
		func(c *Config) *string { return &c.LogRotationJSON }, anyValue)),
	clamped(durationOption("warning-unary-request-duration", "log requests that take longer than this",
		func(c *Config) *time.Duration { return &c.WarningUnaryRequestDuration }, time.Nanosecond, maxInterval)),
	optional(urlsOption("listen-metrics-urls", "additional URLs that serve metrics and health checks",
		func(c *Config) *[]url.URL { return &c.ListenMetricsURLs }, canListen)),
	substituting(textOption("metrics", "basic, or extensive to add gRPC latency histograms", func(c *Config) *string { return &c.Metrics },
		oneOf("basic", "extensive")), func(string) string { return "basic" }),
	inverted(boolOption("enable-ui", "serve the read-only web console at /ui", func(c *Config) *bool { return &c.NoConsole })),
	boolOption("enable-pprof", "serve profiles at /debug/pprof", func(c *Config) *bool { return &c.EnablePprof }),
}

var unsafeOptions = []option{
	boolOption("force-new-cluster", "after a loss of quorum, start a new cluster of this member alone from its data",
		func(c *Config) *bool { return &c.ForceNewCluster }),
	boolOption("unsafe-no-fsync", "disable fsync; a machine crash loses data", func(c *Config) *bool { return &c.UnsafeNoFsync }),
}

func pathOption(name, usage string, field func(*Config) *string) option {
	o := textOption(name, usage, field, checkPath)
	o.kind = filePath
	o.path = field
	return o
}

// defaultBcryptCost replaces a cost that is out of range, as etcd does.
func defaultBcryptCost(text string) string {
	if _, ok := parseInteger(text); !ok {
		return ""
	}
	return strconv.Itoa(DefaultBcryptCost)
}

// durationAsRevisions reads a duration in revision mode as etcd does: by its nanoseconds.
func durationAsRevisions(text string) string {
	d, err := time.ParseDuration(text)
	if err != nil {
		return ""
	}
	return strconv.FormatInt(int64(d), 10)
}

func quotaOption() option {
	return option{
		name: "quota-backend-bytes", usage: "reject puts once the store uses this many bytes; 0 or less for no quota", kind: number,
		get: func(c *Config) string { return strconv.FormatInt(c.QuotaBackendBytes, 10) },
		set: func(c *Config, text string) error {
			v, ok := parseInteger(text)
			if !ok {
				return errors.New("must be a whole number of bytes")
			}
			c.QuotaBackendBytes = v
			return nil
		},
	}
}

func parseRetention(c *Config, text string) error {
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
	window, err := durations.Parse(text)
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

func formatRetention(c *Config) string {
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
	if err := checkNotBlank(s); err != nil {
		return err
	}
	if len(s) > 255 || strings.ContainsAny(s, "=,") || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return errors.New("must be at most 255 bytes, without '=', ',' and control characters")
	}
	return nil
}

func checkPath(s string) error {
	if err := checkNotBlank(s); err != nil {
		return err
	}
	if strings.ContainsRune(s, 0) {
		return errors.New("must not contain a NUL byte")
	}
	return nil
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
