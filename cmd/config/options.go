package config

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// options is every flag that has an effect, in the order of --help. An option
// whose meaning depends on another comes after it.
var options = slices.Concat(serverOptions, tlsOptions)

var serverOptions = []option{
	textOption("name", "name of this node", func(c *Config) *string { return &c.Name }, checkName),
	textOption("data-dir", "folder for all data (default NAME.hawser)", func(c *Config) *string { return &c.DataDir }, checkPath),

	urlsOption("listen-client-urls", "addresses to listen on for clients: http://host:port, unix:///path/of/socket; with TLS https, unixs",
		func(c *Config) *[]url.URL { return &c.ListenClientURLs }, canListen),
	urlsOption("advertise-client-urls", "addresses that clients are told to connect to (default: those listened on)",
		func(c *Config) *[]url.URL { return &c.AdvertiseClientURLs }, canAdvertise),
	optional(urlsOption("listen-client-http-urls", "addresses for HTTP alone, which then leaves the client addresses",
		func(c *Config) *[]url.URL { return &c.ListenClientHTTPURLs }, canListen)),
	optional(urlsOption("listen-metrics-urls", "further addresses for metrics and health",
		func(c *Config) *[]url.URL { return &c.ListenMetricsURLs }, canListen)),
	urlsOption("listen-peer-urls", "addresses to listen on for other nodes (a single node opens no peer port)",
		func(c *Config) *[]url.URL { return &c.ListenPeerURLs }, canListen),
	urlsOption("initial-advertise-peer-urls", "addresses of this node in initial-cluster",
		func(c *Config) *[]url.URL { return &c.InitialAdvertisePeerURLs }, canAdvertise),
	textOption("initial-cluster", "members of a new cluster, NAME=URL[,...] (default: this node alone)",
		func(c *Config) *string { return &c.InitialCluster }, checkNotBlank),
	textOption("initial-cluster-state", "new, or existing to refuse an empty data directory",
		func(c *Config) *string { return &c.InitialClusterState }, oneOf(ClusterNew, ClusterExisting)),
	textOption("initial-cluster-token", "tells apart clusters made from the same settings",
		func(c *Config) *string { return &c.InitialClusterToken }, checkNotBlank),

	replicasOption(),
	inverted(boolOption("strict-reconfig-check", "reject membership changes that would lose quorum", func(c *Config) *bool { return &c.NoStrictReconfigCheck })),
	maxLearnersOption(),
	boolOption("force-new-cluster", "no effect on a single node; a member of several refuses to start", func(c *Config) *bool { return &c.ForceNewCluster }),
	boolOption("socket-reuse-port", "set SO_REUSEPORT on listeners", func(c *Config) *bool { return &c.SocketOpts.ReusePort }),
	boolOption("socket-reuse-address", "set SO_REUSEADDR on listeners", func(c *Config) *bool { return &c.SocketOpts.ReuseAddress }),
	integerOption("snapshot-rate-bytes", "bytes a second of all snapshots that this node sends to others",
		func(c *Config) *int64 { return &c.SnapshotRateBytes }, 1<<16, 1<<40),

	millisecondsOption("heartbeat-interval", "milliseconds between heartbeats",
		func(c *Config) *time.Duration { return &c.HeartbeatInterval }, time.Millisecond, 10*time.Second),
	millisecondsOption("election-timeout", "milliseconds of silence before an election, at least 5 heartbeats",
		func(c *Config) *time.Duration { return &c.ElectionTimeout }, time.Millisecond, maxElectionTimeout),

	quotaOption(),
	integerOption("shards", "workers that the ranges are spread over (default: one for each core, 16 at most)",
		func(c *Config) *int { return &c.Shards }, 1, maxShards),
	integerOption("engine-cache-bytes", "bound of the engine's memory for blocks of tables and for memtables",
		func(c *Config) *int64 { return &c.EngineCacheBytes }, minEngineBytes, maxEngineCacheBytes),
	integerOption("engine-memtable-bytes", "what is written is gathered to so much before it goes to a table; at most half of the cache",
		func(c *Config) *int64 { return &c.EngineMemTableBytes }, minEngineBytes, maxMemTableBytes),
	integerOption("max-txn-ops", "operations allowed in a transaction",
		func(c *Config) *int { return &c.MaxTxnOps }, 1, maxTxnOpsLimit),
	integerOption("max-request-bytes", "largest request in bytes",
		func(c *Config) *int { return &c.MaxRequestBytes }, 1, maxRequestBytesLimit),
	integerOption("max-response-bytes", "memory for large responses, all together; twice the largest one",
		func(c *Config) *int64 { return &c.MaxResponseBytes }, 16<<20, 1<<40),
	integerOption("max-concurrent-streams", "gRPC streams of one connection",
		func(c *Config) *uint32 { return &c.MaxConcurrentStreams }, 1, math.MaxUint32),
	durationOption("grpc-keepalive-min-time", "shortest interval of client pings that is allowed",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveMinTime }, time.Millisecond, maxInterval),
	switchableDurationOption("grpc-keepalive-interval", "silence after which the server pings a client, 0 for never",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveInterval }, time.Second, maxInterval),
	switchableDurationOption("grpc-keepalive-timeout", "wait for the answer to a ping before closing, 0 for gRPC's default",
		func(c *Config) *time.Duration { return &c.GRPCKeepAliveTimeout }, time.Millisecond, maxInterval),

	{
		name: "auto-compaction-mode", usage: "what the retention counts: periodic (time) or revision (number)",
		get: func(c *Config) string { return string(c.AutoCompactionMode) },
		set: func(c *Config, text string) error {
			if err := oneOf(string(Periodic), string(Revision))(text); err != nil {
				return err
			}
			c.AutoCompactionMode = AutoCompactionMode(text)
			return nil
		},
	},
	{
		name: "auto-compaction-retention", usage: "hours, a duration such as 30m, or revisions to keep; 0 for no automatic compaction",
		get: formatRetention,
		set: parseRetention,
	},
	integerOption("compaction-batch-limit", "revisions removed in one step of a compaction",
		func(c *Config) *int { return &c.CompactionBatchLimit }, 1, math.MaxInt32),
	switchableDurationOption("compaction-sleep-interval", "least pause between the steps of a compaction, 0 for none",
		func(c *Config) *time.Duration { return &c.CompactionSleepInterval }, time.Microsecond, time.Hour),
	durationOption("watch-progress-notify-interval", "interval of progress notifications of an idle watch",
		func(c *Config) *time.Duration { return &c.WatchProgressNotifyInterval }, 10*time.Millisecond, maxInterval),

	textOption("auth-token", "tokens of users: simple, or jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION",
		func(c *Config) *string { return &c.AuthToken }, checkAuthToken),
	integerOption("auth-token-ttl", "seconds after which a simple token that is not used ends",
		func(c *Config) *int64 { return &c.AuthTokenTTLSeconds }, 1, int64(maxInterval/time.Second)),
	integerOption("bcrypt-cost", "cost of the hash of a password; one more doubles its time",
		func(c *Config) *int { return &c.BcryptCost }, 4, 31),

	textOption("log-level", "debug, info, warn, error, panic or fatal", func(c *Config) *string { return &c.LogLevel },
		oneOf("debug", "info", "warn", "error", "panic", "fatal")),
	textOption("log-format", "json or console", func(c *Config) *string { return &c.LogFormat }, oneOf("json", "console")),
	listOption("log-outputs", "default, stdout, stderr, or files", func(c *Config) *[]string { return &c.LogOutputs }, checkLogOutputs),
	inverted(boolOption("enable-grpc-gateway", "serve the API as JSON over HTTP, below /v3/", func(c *Config) *bool { return &c.NoGRPCGateway })),
	optional(listOption("cors", "origins whose web pages may read what is answered over HTTP, * for any",
		func(c *Config) *[]string { return &c.CORS }, checkOrigins)),
	optional(listOption("host-whitelist", "names that HTTP clients may use for this node without TLS, * for any",
		func(c *Config) *[]string { return &c.HostWhitelist }, func([]string) error { return nil })),
	boolOption("enable-pprof", "serve profiles at /debug/pprof", func(c *Config) *bool { return &c.EnablePprof }),
	textOption("metrics", "basic, or extensive for latency histograms", func(c *Config) *string { return &c.Metrics },
		oneOf("basic", "extensive")),
	durationOption("warning-unary-request-duration", "time from which a request is logged as slow",
		func(c *Config) *time.Duration { return &c.WarningUnaryRequestDuration }, time.Millisecond, maxInterval),
	boolOption("unsafe-no-fsync", "never wait for the disk; a crash of the machine loses data",
		func(c *Config) *bool { return &c.UnsafeNoFsync }),
}

func quotaOption() option {
	return option{
		name: "quota-backend-bytes", usage: "bytes in use in the store at which puts are refused; 0 or less for no bound but the disk",
		get: func(c *Config) string { return strconv.FormatInt(c.QuotaBackendBytes, 10) },
		set: func(c *Config, text string) error {
			v, err := strconv.ParseInt(text, 10, 64)
			if err != nil {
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
	maxHours := int64(maxInterval / time.Hour)
	var window time.Duration
	if isNumber {
		if n < 0 || n > maxHours {
			return fmt.Errorf("must be a number of hours from 0 to %d, or a duration such as 30m, in periodic mode", maxHours)
		}
		window = time.Duration(n) * time.Hour
	} else {
		window, err = time.ParseDuration(text)
		if err != nil || window < 0 || window > maxInterval {
			return fmt.Errorf("must be a number of hours from 0 to %d, or a duration such as 30m, in periodic mode", maxHours)
		}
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
		return errors.New("must not be empty")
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
	if filepath.Clean(s) == string(filepath.Separator) {
		return errors.New("must not be the root of the file system")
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

func checkLogOutputs(outputs []string) error {
	for _, o := range outputs {
		switch {
		case o == "":
			return errors.New("must not have an empty entry")
		case o == "systemd/journal":
			return errors.New("systemd/journal is not supported yet; write to stderr, which systemd collects")
		case o == "default" && len(outputs) > 1:
			return errors.New("default stands alone; name stderr or stdout beside files")
		}
	}
	return nil
}
