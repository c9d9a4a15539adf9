package config

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

// load parses args and an environment as the server does.
func load(t *testing.T, args []string, environ ...string) (Config, []string, error) {
	t.Helper()
	fs := pflag.NewFlagSet("hawser", pflag.ContinueOnError)
	src := NewSource(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatalf("parse %q: %v", args, err)
	}
	return src.Load(environ)
}

func TestNothingSetIsEtcdsOneNodeServer(t *testing.T) {
	c, warnings, err := load(t, nil, "PATH=/bin", "HOME=/")
	if err != nil || len(warnings) != 0 {
		t.Fatalf("warnings %q, error %v", warnings, err)
	}
	if got := formatURLs(c.ListenClientURLs); got != "http://localhost:2379" {
		t.Errorf("listens on %s", got)
	}
	if got := formatURLs(c.AdvertiseClientURLs); got != "http://localhost:2379" {
		t.Errorf("advertises %s", got)
	}
	if c.DataDir != "default.hawser" || c.InitialCluster != "default=http://localhost:2380" {
		t.Errorf("data dir %q, initial cluster %q", c.DataDir, c.InitialCluster)
	}
	if c.QuotaBackendBytes != 0 {
		t.Errorf("a quota of %d bytes that nobody asked for", c.QuotaBackendBytes)
	}
	if c.MaxConcurrentStreams != DefaultMaxConcurrentStreams {
		t.Errorf("max concurrent streams %d is not the finite default", c.MaxConcurrentStreams)
	}
}

// accepted is one line of the flags that have an effect, with a value other
// than the default and a look at the field.
var accepted = []struct {
	flag, value string
	holds       func(Config) bool
}{
	{"name", "n1", func(c Config) bool {
		return c.Name == "n1" && c.DataDir == "n1.hawser" && c.InitialCluster == "n1=http://localhost:2380"
	}},
	{"data-dir", "/var/lib/hawser", func(c Config) bool { return c.DataDir == "/var/lib/hawser" }},
	{"listen-client-urls", "http://127.0.0.1:0,http://[::1]:2379", func(c Config) bool {
		return formatURLs(c.ListenClientURLs) == "http://127.0.0.1:0,http://[::1]:2379" &&
			formatURLs(c.AdvertiseClientURLs) == formatURLs(c.ListenClientURLs)
	}},
	{"advertise-client-urls", "http://node1.example:2379", func(c Config) bool {
		return formatURLs(c.AdvertiseClientURLs) == "http://node1.example:2379"
	}},
	{"listen-client-http-urls", "http://127.0.0.1:2382", func(c Config) bool {
		return formatURLs(c.ListenClientHTTPURLs) == "http://127.0.0.1:2382"
	}},
	{"listen-metrics-urls", "http://127.0.0.1:2381", func(c Config) bool {
		return formatURLs(c.ListenMetricsURLs) == "http://127.0.0.1:2381"
	}},
	{"listen-peer-urls", "http://10.0.0.1:2380", func(c Config) bool {
		return formatURLs(c.ListenPeerURLs) == "http://10.0.0.1:2380"
	}},
	{"initial-advertise-peer-urls", "http://10.0.0.1:2380", func(c Config) bool {
		return c.InitialCluster == "default=http://10.0.0.1:2380"
	}},
	{"initial-cluster", "default=http://localhost:2380", func(c Config) bool {
		return c.InitialCluster == "default=http://localhost:2380"
	}},
	{"initial-cluster", "default=http://localhost:2380,b=http://localhost:2390", func(c Config) bool { return c.Several() }},
	{"initial-cluster-state", "existing", func(c Config) bool { return c.InitialClusterState == ClusterExisting }},
	{"listen-client-urls", "unix:///run/hawser.sock,unix://localhost:23790", func(c Config) bool {
		_, first := ListenAddress(c.ListenClientURLs[0])
		_, second := ListenAddress(c.ListenClientURLs[1])
		return first == "/run/hawser.sock" && second == "localhost:23790"
	}},
	{"initial-cluster-token", "tok", func(c Config) bool { return c.InitialClusterToken == "tok" }},
	{"replicas", "5", func(c Config) bool { return c.Replicas == 5 }},
	{"zone", "eu-west-1a", func(c Config) bool { return c.Zone == "eu-west-1a" }},
	{"label", "disk=nvme,pool=a", func(c Config) bool { return slices.Equal(c.Labels, []string{"disk=nvme", "pool=a"}) }},
	{"replicas", "auto", func(c Config) bool { return c.Replicas == ReplicasAuto }},
	{"initial-root-password", "pw", func(c Config) bool { return c.InitialRootPassword == "pw" }},
	{"accept-proxies", "true", func(c Config) bool { return c.AcceptProxies }},
	{"strict-reconfig-check", "false", func(c Config) bool { return c.NoStrictReconfigCheck }},
	{"max-learners", "0", func(c Config) bool { return c.LearnerLimit() == 0 }},
	{"max-learners", "3", func(c Config) bool { return c.LearnerLimit() == 3 }},
	{"backup-allowed-urls", "s3://b/p,/mnt", func(c Config) bool { return slices.Equal(c.Backups.AllowedURLs, []string{"s3://b/p", "/mnt"}) }},
	{"initial-backup-recipients", "age1x", func(c Config) bool { return c.Backups.InitialRecipients == "age1x" }},
	{"restore-from", "s3://b/p", func(c Config) bool {
		return c.Backups.RestoreFrom == "s3://b/p" && c.Backups.RestoreBump == nil
	}},
	{"allow-exposed-keys", "true", func(c Config) bool { return c.Backups.AllowExposedKeys }},
	{"restore-allow-empty", "true", func(c Config) bool { return c.Backups.RestoreAllowEmpty }},
	{"restore-identity-file", "key", func(c Config) bool { return c.Backups.RestoreIdentityFile == "key" }},
	{"restore-backup", "000001-0a", func(c Config) bool { return c.Backups.RestoreBackup == "000001-0a" }},
	{"restore-revision", "7", func(c Config) bool { return c.Backups.RestoreRevision == 7 }},
	{"restore-ignore-newest", "a.hbk", func(c Config) bool { return c.Backups.RestoreIgnoreNewest == "a.hbk" }},
	{"restore-member-label", "a:zone=b", func(c Config) bool { return c.Backups.Founders.Labels[0] == "a:zone=b" }},
	{"restore-member-disk", "a:1TB", func(c Config) bool { return c.Backups.Founders.Disks[0] == "a:1TB" }},
	{"restore-bump-revision", "0", func(c Config) bool { return *c.Backups.RestoreBump == 0 }},
	{"restore-bump-revision", "auto", func(c Config) bool { return c.Backups.RestoreBump == nil }},
	{"force-new-cluster", "true", func(c Config) bool { return c.ForceNewCluster }},
	{"allow-corrupt-data", "true", func(c Config) bool { return c.AllowCorruptData }},
	{"keep-newest", "true", func(c Config) bool { return c.Force.KeepNewest }},
	{"allow-lost-writes", "true", func(c Config) bool { return c.Force.AllowLostWrites }},
	{"allow-empty-spans", "true", func(c Config) bool { return c.Force.AllowEmptySpans }},
	{"allow-old-meta", "true", func(c Config) bool { return c.Force.AllowOldMeta }},
	{"allow-second-primary", "true", func(c Config) bool { return c.Force.AllowSecondPrimary }},
	{"socket-reuse-port", "true", func(c Config) bool { return c.SocketOpts.ReusePort }},
	{"socket-reuse-address", "true", func(c Config) bool { return c.SocketOpts.ReuseAddress }},
	{"snapshot-rate-bytes", "1048576", func(c Config) bool { return c.SnapshotRateBytes == 1<<20 }},
	{"cert-file", "/pki/server.crt", func(c Config) bool { return c.ClientTLS.CertFile == "/pki/server.crt" }},
	{"key-file", "/pki/server.key", func(c Config) bool { return c.ClientTLS.KeyFile == "/pki/server.key" }},
	{"client-cert-file", "c", func(c Config) bool { return c.ClientTLS.ClientCertFile == "c" }},
	{"client-key-file", "k", func(c Config) bool { return c.ClientTLS.ClientKeyFile == "k" }},
	{"client-cert-auth", "true", func(c Config) bool { return c.ClientTLS.ClientCertAuth }},
	{"trusted-ca-file", "/pki/ca.crt", func(c Config) bool { return c.ClientTLS.TrustedCAFile == "/pki/ca.crt" }},
	{"client-crl-file", "/pki/crl", func(c Config) bool { return c.ClientTLS.CRLFile == "/pki/crl" }},
	{"client-cert-allowed-hostname", "a,b", func(c Config) bool { return slices.Equal(c.ClientTLS.AllowedHostnames, []string{"a", "b"}) }},
	{"client-cert-allowed-cn", "a", func(c Config) bool { return slices.Equal(c.ClientTLS.AllowedCNs, []string{"a"}) }},
	{"enable-log-rotation", "true", func(c Config) bool { return c.EnableLogRotation }},
	{"log-rotation-config-json", "{}", func(c Config) bool { return c.LogRotationJSON == "{}" }},
	{"auto-tls", "true", func(c Config) bool { return c.ClientAutoTLS }},
	{"peer-cert-file", "c", func(c Config) bool { return c.PeerTLS.CertFile == "c" }},
	{"peer-key-file", "k", func(c Config) bool { return c.PeerTLS.KeyFile == "k" }},
	{"peer-client-cert-file", "c", func(c Config) bool { return c.PeerTLS.ClientCertFile == "c" }},
	{"peer-client-key-file", "k", func(c Config) bool { return c.PeerTLS.ClientKeyFile == "k" }},
	{"peer-client-cert-auth", "true", func(c Config) bool { return c.PeerTLS.ClientCertAuth }},
	{"peer-trusted-ca-file", "ca", func(c Config) bool { return c.PeerTLS.TrustedCAFile == "ca" }},
	{"peer-crl-file", "crl", func(c Config) bool { return c.PeerTLS.CRLFile == "crl" }},
	{"peer-cert-allowed-cn", "a,b", func(c Config) bool { return slices.Equal(c.PeerTLS.AllowedCNs, []string{"a", "b"}) }},
	{"peer-cert-allowed-hostname", "a,b", func(c Config) bool { return slices.Equal(c.PeerTLS.AllowedHostnames, []string{"a", "b"}) }},
	{"peer-auto-tls", "true", func(c Config) bool { return c.PeerAutoTLS }},
	{"peer-skip-client-san-verification", "true", func(c Config) bool { return c.PeerTLS.SkipClientSANVerify }},
	{"cipher-suites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", func(c Config) bool {
		return slices.Equal(c.WithSuites(c.ClientTLS).CipherSuites,
			[]uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256})
	}},
	{"tls-min-version", "TLS1.3", func(c Config) bool { return c.WithSuites(c.ClientTLS).MinVersion == tls.VersionTLS13 }},
	{"tls-max-version", "TLS1.2", func(c Config) bool { return c.WithSuites(c.ClientTLS).MaxVersion == tls.VersionTLS12 }},
	{"self-signed-cert-validity", "5", func(c Config) bool { return c.SelfSignedCertYears == 5 }},
	{"heartbeat-interval", "50", func(c Config) bool { return c.HeartbeatInterval == 50*time.Millisecond }},
	{"election-timeout", "5000", func(c Config) bool { return c.ElectionTimeout == 5*time.Second }},
	{"quota-backend-bytes", "-1", func(c Config) bool { return c.QuotaBackendBytes == -1 }},
	{"quota-backend-bytes", "0", func(c Config) bool { return c.QuotaBackendBytes == 0 }},
	{"quota-backend-bytes", "8589934592", func(c Config) bool { return c.QuotaBackendBytes == 8<<30 }},
	{"shards", "3", func(c Config) bool { return c.Shards == 3 }},
	{"engine-cache-bytes", "1073741824", func(c Config) bool { return c.EngineCacheBytes == 1<<30 }},
	{"engine-memtable-bytes", "67108864", func(c Config) bool { return c.EngineMemTableBytes == 64<<20 }},
	{"max-txn-ops", "10000", func(c Config) bool { return c.MaxTxnOps == 10000 }},
	{"max-request-bytes", "33554432", func(c Config) bool { return c.MaxRequestBytes == 32<<20 }},
	{"memory-limit-bytes", "536870912", func(c Config) bool { return c.MemoryLimitBytes == 512<<20 }},
	{"max-response-bytes", "8589934592", func(c Config) bool { return c.MaxResponseBytes == 8<<30 }},
	{"max-concurrent-streams", "4294967295", func(c Config) bool { return c.MaxConcurrentStreams == 1<<32-1 }},
	{"grpc-keepalive-min-time", "1s", func(c Config) bool { return c.GRPCKeepAliveMinTime == time.Second }},
	{"grpc-keepalive-interval", "0", func(c Config) bool { return c.GRPCKeepAliveInterval == Disabled }},
	{"grpc-keepalive-interval", "30s", func(c Config) bool { return c.GRPCKeepAliveInterval == 30*time.Second }},
	{"corrupt-check-time", "6h", func(c Config) bool { return c.CorruptCheckTime == 6*time.Hour }},
	{"scrub-interval", "6h", func(c Config) bool { return c.ScrubInterval == 6*time.Hour }},
	{"scrub-interval", "0", func(c Config) bool { return c.ScrubInterval == Disabled }},
	{"grpc-keepalive-timeout", "0s", func(c Config) bool { return c.GRPCKeepAliveTimeout == Disabled }},
	{"auto-compaction-mode", "revision", func(c Config) bool { return c.AutoCompactionMode == Revision }},
	{"auto-compaction-retention", "5", func(c Config) bool { return c.AutoCompactionWindow == 5*time.Hour }},
	{"auto-compaction-retention", "30m", func(c Config) bool { return c.AutoCompactionWindow == 30*time.Minute }},
	{"compaction-batch-limit", "10", func(c Config) bool { return c.CompactionBatchLimit == 10 }},
	{"compaction-sleep-interval", "0", func(c Config) bool { return c.CompactionSleepInterval == Disabled }},
	{"compaction-sleep-interval", "1ms", func(c Config) bool { return c.CompactionSleepInterval == time.Millisecond }},
	{"watch-progress-notify-interval", "5s", func(c Config) bool { return c.WatchProgressNotifyInterval == 5*time.Second }},
	{"auth-token", "jwt,sign-method=HS256,priv-key=k", func(c Config) bool { return c.AuthToken == "jwt,sign-method=HS256,priv-key=k" }},
	{"auth-token-ttl", "60", func(c Config) bool { return c.AuthTokenTTLSeconds == 60 }},
	{"bcrypt-cost", "12", func(c Config) bool { return c.BcryptCost == 12 }},
	{"log-level", "debug", func(c Config) bool { return c.LogLevel == "debug" }},
	{"log-format", "console", func(c Config) bool { return c.LogFormat == "console" }},
	{"log-outputs", "stderr,hawser.log", func(c Config) bool { return slices.Equal(c.LogOutputs, []string{"stderr", "hawser.log"}) }},
	{"enable-grpc-gateway", "false", func(c Config) bool { return c.NoGRPCGateway }},
	{"cors", "http://a:8080,https://b", func(c Config) bool { return slices.Equal(c.CORS, []string{"http://a:8080", "https://b"}) }},
	{"host-whitelist", "a,b", func(c Config) bool { return slices.Equal(c.HostWhitelist, []string{"a", "b"}) }},
	{"enable-ui", "false", func(c Config) bool { return c.NoConsole }},
	{"enable-pprof", "true", func(c Config) bool { return c.EnablePprof }},
	{"metrics", "extensive", func(c Config) bool { return c.Metrics == "extensive" }},
	{"warning-unary-request-duration", "1s", func(c Config) bool { return c.WarningUnaryRequestDuration == time.Second }},
	{"audit-log-path", "audit.log", func(c Config) bool { return c.Audit.Path == "audit.log" }},
	{"audit-log-reads", "true", func(c Config) bool { return c.Audit.Reads }},
	{"audit-log-rotation-config-json", `{"maxage":7}`, func(c Config) bool {
		file, err := c.Audit.File()
		return err == nil && file.MaxAge == 7
	}},
	{"enable-distributed-tracing", "true", func(c Config) bool { return c.Tracing.Enabled }},
	{"distributed-tracing-address", "127.0.0.1:1", func(c Config) bool { return c.Tracing.Address == "127.0.0.1:1" }},
	{"distributed-tracing-service-name", "store", func(c Config) bool { return c.Tracing.ServiceName == "store" }},
	{"distributed-tracing-instance-id", "n1", func(c Config) bool { return c.Tracing.InstanceID == "n1" }},
	{"distributed-tracing-sampling-rate", "100", func(c Config) bool { return c.Tracing.SamplesPerMillion == 100 }},
	{"unsafe-no-fsync", "true", func(c Config) bool { return c.UnsafeNoFsync }},
}

// TestEveryOptionReadsTheSameFromFlagVariableAndFile also proves that no
// option is without a line above.
func TestEveryOptionReadsTheSameFromFlagVariableAndFile(t *testing.T) {
	tested := make(map[string]bool)
	for _, tc := range accepted {
		tested[tc.flag] = true
		file := filepath.Join(t.TempDir(), "hawser.yaml")
		if err := os.WriteFile(file, []byte(tc.flag+": '"+tc.value+"'\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		for source, got := range map[string]func() (Config, []string, error){
			"flag":     func() (Config, []string, error) { return load(t, []string{"--" + tc.flag + "=" + tc.value}) },
			"variable": func() (Config, []string, error) { return load(t, nil, variableOf(tc.flag)+"="+tc.value) },
			"file":     func() (Config, []string, error) { return load(t, []string{"--config-file", file}) },
		} {
			c, _, err := got()
			if err != nil {
				t.Errorf("%s from %s: %v", tc.flag, source, err)
			} else if !tc.holds(c) {
				t.Errorf("%s=%s from %s: got %+v", tc.flag, tc.value, source, c)
			}
		}
	}
	for _, o := range defaults.joinOptions() { // They are valid only together: see TestBootstrapMethods.
		tested[o.name] = true
	}
	for _, o := range options {
		if !tested[o.name] {
			t.Errorf("--%s has no line in the table of this test", o.name)
		}
	}
}

func TestBadValuesAreRefusedWithTheFlagAndTheRule(t *testing.T) {
	for _, tc := range []struct{ args, want string }{
		{"--name=a,b", "without '='"},
		{"--name=a=b", "without '='"},
		{"--name=" + strings.Repeat("x", 300), "at most 255 bytes"},
		{"--listen-client-urls=", "must not be empty"},
		{"--listen-client-urls=localhost:2379", "form http://host:port"},
		{"--cipher-suites=TLS_NO_SUCH", "unexpected TLS cipher suite"},
		{"--tls-min-version=TLS1.1", "must be one of: TLS1.2, TLS1.3"},
		{"--tls-max-version=1.3", "must be one of: TLS1.2, TLS1.3"},
		{"--listen-client-urls=unix://", "form unix:///path"},
		{"--listen-client-urls=unix:relative", "form unix:///path"},
		{"--listen-client-urls=unix:///tmp/", "must name a file"},
		{"--listen-client-urls=unix:///" + strings.Repeat("x", 107), "at most 107 bytes"},
		{"--listen-metrics-urls=unix:///tmp/s --listen-client-urls=unix:///tmp/s", "both listen on /tmp/s"},
		{"--listen-client-urls=127.0.0.1:2379", "form http://host:port"},
		{"--listen-peer-urls=ftp://localhost:2380", "form http://host:port"},
		{"--initial-cluster-state=old", "new, existing"},
		{"--listen-client-urls=http://localhost", "form host:port"},
		{"--listen-client-urls=http://localhost:99999", "0 to 65535"},
		{"--listen-client-urls=http://example.com:2379", "IP address or localhost"},
		{"--listen-client-urls=http://127.0.0.1:2379/x", "nothing may come"},
		{"--listen-client-urls=http://u:p@127.0.0.1:2379", "nothing may come"},
		{"--listen-client-urls=http://127.0.0.1:2379,", "form http://host:port"},
		{"--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls must be set"},
		{"--listen-client-urls=http://[::]:2379", "--advertise-client-urls must be set"},
		{"--advertise-client-urls=http://:2379", "host is empty"},
		{"--listen-metrics-urls=http://localhost:2379", "both listen on localhost:2379"},
		{"--initial-cluster=a=http://localhost:2380", "couldn't find local name \"default\" in the initial cluster configuration"},
		{"--listen-peer-urls=http://localhost:2379 --initial-cluster=default=http://localhost:2380,b=http://localhost:2390", "both listen on localhost:2379"},
		{"--replicas=0", "1 to 7"},
		{"--snapshot-rate-bytes=10", "65536 to"},
		{"--initial-cluster=default=http://10.0.0.1:2380", "but missing from --initial-advertise-peer-urls=http://localhost:2380"},
		{"--initial-cluster=default", "URL scheme must be http, https, unix, or unixs"},
		{"--heartbeat-interval=0", "1 to 10000"},
		{"--heartbeat-interval=-5", "1 to 10000"},
		{"--heartbeat-interval=100ms", "whole number of milliseconds"},
		{"--election-timeout=50001", "1 to 50000"},
		{"--election-timeout=400", "should be at least as 5 times as --heartbeat-interval[100ms]"},
		{"--quota-backend-bytes=2G", "whole number of bytes"},
		{"--quota-backend-bytes=99999999999999999999", "whole number of bytes"},
		{"--max-txn-ops=-1", "1 to 65536"},
		{"--grpc-keepalive-min-time=5", "duration with a unit"},
		{"--grpc-keepalive-timeout=9000000h", "duration with a unit"},
		{"--auto-compaction-mode=sometimes", "periodic, revision"},
		{"--auto-compaction-retention=-1", "in periodic mode"},
		{"--auto-compaction-retention=-5m", "in periodic mode"},
		{"--auto-compaction-retention=99999999", "in periodic mode"},
		{"--auto-compaction-retention=often", "in periodic mode"},
		{"--auto-compaction-retention=-1 --auto-compaction-mode=revision", "in revision mode"},
		{"--client-cert-allowed-hostname=,", "must have an entry"},
		{"--log-rotation-config-json={ --enable-log-rotation", "JSON"},
		{"--log-level=loud", "must be one of"},
		{"--log-format=xml", "must be one of"},
		{"--log-outputs=default,stdout", "cannot be combined"},
		{"--enable-pprof=maybe", "true or false"},
	} {
		_, _, err := load(t, strings.Fields(tc.args))
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: error %v, want it to contain %q", tc.args, err, tc.want)
			continue
		}
		flag, _, _ := strings.Cut(tc.args, "=")
		if !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: error %q does not name the flag", tc.args, err)
		}
	}
}

const secureCluster = "--listen-peer-urls=https://localhost:2380 --initial-advertise-peer-urls=https://localhost:2380 " +
	"--initial-cluster=default=https://localhost:2380,b=https://localhost:2390"

// TestTLSThatCannotBe has etcd's texts, and one combination that etcd takes.
func TestTLSThatCannotBe(t *testing.T) {
	for _, tc := range []struct{ args, want string }{
		{"--listen-client-urls=https://localhost:2379", "TLS key/cert (--cert-file, --key-file) must be provided for client url https://localhost:2379 with HTTPS scheme"},
		{"--listen-client-urls=unixs:///tmp/s", "must be provided for client url unixs:///tmp/s with HTTPS scheme"},
		{"--listen-client-http-urls=https://localhost:1", "must be provided for client url https://localhost:1 with HTTPS scheme"},
		{"--listen-metrics-urls=https://localhost:1", "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"},
		{"--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "min version (TLS1.3) is greater than max version (TLS1.2)"},
		{"--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "cipher suites cannot be configured when only TLS1.3 is enabled"},
		{"--auto-tls --client-cert-auth", "--auto-tls cannot be combined with --client-cert-auth"},
		{"--auto-tls --trusted-ca-file=ca", "--auto-tls cannot be combined with --client-cert-auth"},
		{"--peer-auto-tls --peer-client-cert-auth", "--peer-auto-tls cannot be combined with --peer-client-cert-auth"},
		{secureCluster, "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url https://localhost:2380 with HTTPS scheme"},
		{secureCluster + " --peer-auto-tls", ""},
		{strings.ReplaceAll(secureCluster, "https", "unixs"), "there is no TLS between nodes on Unix sockets"},
		{"--auto-tls --client-cert-auth --cert-file=c --key-file=k", ""},
		{"--advertise-client-urls=https://localhost:2379", ""},
	} {
		_, _, err := load(t, strings.Fields(tc.args))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: error %v, want %q", tc.args, err, tc.want)
		}
	}
}

func TestAllProblemsAreReportedAtOnce(t *testing.T) {
	_, _, err := load(t, []string{"--max-txn-ops=-1", "--log-level=x", "--max-wals=w", "--election-timeout=100"}, "ETCD_LOG_FORMAT=none")
	if err == nil {
		t.Fatal("accepted")
	}
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != 5 {
		t.Fatalf("want 5 lines, got:\n%v", err)
	}
}

func TestFlagAndVariableTogetherAreRefused(t *testing.T) {
	for _, tc := range []struct{ flag, variable string }{
		{"--name=a", "ETCD_NAME=b"},
		{"--name=a", "ETCD_NAME=a"},
		{"--name=a", "ETCD_NAME="},
		{"--snapshot-count=5", "ETCD_SNAPSHOT_COUNT=5"},
	} {
		_, _, err := load(t, []string{tc.flag}, tc.variable)
		if err == nil || !strings.Contains(err.Error(), "are both set") {
			t.Errorf("%s with %s: %v", tc.flag, tc.variable, err)
		}
	}
}

func TestUnknownVariableIsWarnedOfWithoutItsValue(t *testing.T) {
	_, warnings, err := load(t, nil, "ETCD_NAMEE=secret", "ETCD_UNSUPPORTED_ARCH=arm", "ETCD_NAME=", "ETCDCTL_API=3")
	if err != nil || !slices.Equal(warnings, []string{"unrecognized environment variable ETCD_NAMEE; the nearest known one is ETCD_NAME"}) {
		t.Fatalf("warnings %q, error %v", warnings, err)
	}
}

func TestOptionsOfEtcdThatDoNotExistAreNamed(t *testing.T) {
	for _, tc := range []struct{ arg, wantError, wantWarning string }{
		{"--cert-file=c", "", "http://localhost:2379 is not https"},
		{"--client-cert-auth", "", "http://localhost:2379 is not https"},
		{"--client-cert-auth=false", "", ""},
		{"--auto-tls=0", "", ""},
		{"--tls-min-version=TLS1.2", "", ""},
		{"--discovery-endpoints=a:2379", "both --discovery-token and", ""},
		{"--discovery-token=t", "both --discovery-token and", ""},
		{"--discovery-dial-timeout=2000ms", "", ""},
		{"--discovery-dial-timeout=3s", "", ""},
		{"--discovery-dial-timeout=3", "duration with a unit", ""},
		{"--audit-log-reads", "", "no effect without --audit-log-path"},
		{`--audit-log-rotation-config-json={"maxbackup":1}`, "must be a JSON object", ""},
		{`--audit-log-rotation-config-json={"maxsize":-1}`, "from 0 to", ""},
		{"--enable-log-rotation", "", "names no file"},
		{"--log-rotation-config-json={}", "", ""},
		{"--auth-token=jwt,priv-key=k,sign-method=RS256", "", ""},
		{"--auth-token=ldap", "must be simple, or jwt", ""},
		{"--auth-token=jwt,priv-key", "must be simple, or jwt", ""},
		{"--auth-token=jwt,ttl=1m,ttl=2m", "must be simple, or jwt", ""},
		{"--auth-token-ttl=60", "", ""},
		{"--auth-token-ttl=0", "", "using 300"},
		{"--bcrypt-cost=3", "", "using 10"},
		{"--bcrypt-cost=12", "", ""},
		{"--max-learners=many", "whole number", ""},
		{"--strict-reconfig-check=false", "", ""},
		{"--socket-reuse-address", "", ""},
		{"--socket-reuse-port", "", ""},
		{"--discovery-srv=example.com", "", ""},
		{"--discovery=http://example.com/t", "set --initial-cluster", ""},
		{"--initial-cluster-state=new", "", ""},
		{"--initial-cluster-state=existing", "", ""},
		{"--force-new-cluster", "", "single node"},
		{"--pre-vote=false", "", "Hawser always does so"},
		{"--pre-vote=maybe", "true or false", ""},
		{"--pre-vote", "", ""},
		{"--enable-grpc-gateway=maybe", "true or false", ""},
		{"--cors=*", "", ""},
		{"--cors=", "", ""},
		{"--cors=http://a/", "must be http://host", ""},
		{"--cors=a", "must be http://host", ""},
		{"--host-whitelist=", "", ""},
		{"--wal-dir=w", "", "no effect"},
		{"--corrupt-check-time=0s", "", ""},
		{"--corrupt-check-time=1m", "", ""},
		{"--compact-hash-check-time=2m", "", "use --corrupt-check-time"},
		{"--snapshot-count=10000", "", ""},
		{"--snapshot-count=50000", "", "no effect"},
		{"--backend-batch-limit=5", "", "no effect"},
		{"--feature-gates=InitialCorruptCheck=true", "", "InitialCorruptCheck"},
		{"--feature-gates=PriorityRequest=true", "", "no effect"},
		{"--feature-gates=PriorityRequest=false", "", "PriorityRequest"},
		{"--feature-gates=NoSuch=true", "", "no effect"},
		{"--feature-gates=NoSuch", "not of the form", ""},
	} {
		_, warnings, err := load(t, []string{tc.arg})
		if (err == nil) != (tc.wantError == "") || err != nil && !strings.Contains(err.Error(), tc.wantError) {
			t.Errorf("%s: error %v, want %q", tc.arg, err, tc.wantError)
		}
		if joined := strings.Join(warnings, "\n"); (joined == "") != (tc.wantWarning == "") || !strings.Contains(joined, tc.wantWarning) {
			t.Errorf("%s: warnings %q, want %q", tc.arg, warnings, tc.wantWarning)
		}
	}
}

func TestPasswordIsNotRepeatedInMessages(t *testing.T) {
	_, warnings, err := load(t, []string{"--discovery-password=hunter2", "--discovery-user=u:hunter2"}, "ETCD_OTHER=hunter2")
	if err != nil || len(warnings) == 0 || strings.Contains(strings.Join(warnings, ""), "hunter2") {
		t.Fatalf("error %v, warnings %q", err, warnings)
	}
}

func TestConfigFile(t *testing.T) {
	for _, tc := range []struct {
		what, content string
		wantError     string
		holds         func(Config) bool
	}{
		{what: "YAML as in etcd's sample", content: `
# This is the configuration file for the etcd server.
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: true
enable-pprof: true
client-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
peer-transport-security:
  cert-file:
  client-cert-auth: false
  auto-tls: false
  allowed-cn:
  allowed-hostname:
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
tls-min-version: 'TLS1.2'
`, holds: func(c Config) bool {
			return c.EnablePprof && c.LogLevel == "debug" && c.AutoCompactionWindow == time.Hour && slices.Equal(c.LogOutputs, []string{"stderr"})
		}},
		{what: "JSON", content: `{"name":"j","max-txn-ops":5,"log-outputs":["stderr","x.log"],"enable-pprof":true}`,
			holds: func(c Config) bool { return c.Name == "j" && c.MaxTxnOps == 5 && len(c.LogOutputs) == 2 }},
		{what: "duration in nanoseconds", content: "grpc-keepalive-min-time: 2000000000\ngrpc-keepalive-interval: 0\n",
			holds: func(c Config) bool {
				return c.GRPCKeepAliveMinTime == 2*time.Second && c.GRPCKeepAliveInterval == Disabled
			}},
		{what: "duration with a unit", content: "grpc-keepalive-min-time: 2s", holds: func(c Config) bool { return c.GRPCKeepAliveMinTime == 2*time.Second }},
		{what: "empty", content: "", holds: func(c Config) bool { return c.Name == "default" }},
		{what: "null", content: "null", holds: func(c Config) bool { return c.Name == "default" }},
		{what: "peer TLS", content: "peer-transport-security: {auto-tls: maybe}", wantError: "peer-auto-tls: maybe: must be true or false"},
		{what: "socket options", content: "socket-options: {reuse-port: true}", holds: func(c Config) bool { return c.SocketOpts.ReusePort }},
		{what: "bad value", content: "max-txn-ops: many", wantError: "max-txn-ops: many: must be a whole number"},
		{what: "list at the top", content: "- name", wantError: "expected `name: value`"},
		{what: "mapping as a value", content: "name: {a: b}", wantError: "expected a value or a list"},
		{what: "not YAML", content: "name: [", wantError: "yaml"},
	} {
		t.Run(tc.what, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "c.yaml")
			if err := os.WriteFile(file, []byte(tc.content), 0o600); err != nil {
				t.Fatal(err)
			}
			c, _, err := load(t, []string{"--config-file", file})
			if (err == nil) != (tc.wantError == "") || err != nil && !strings.Contains(err.Error(), tc.wantError) {
				t.Fatalf("error %v, want %q", err, tc.wantError)
			}
			if err == nil && !tc.holds(c) {
				t.Fatalf("got %+v", c)
			}
		})
	}
}

func TestConfigFileReplacesFlagsAndVariables(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(file, []byte("name: from-file"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, warnings, err := load(t, []string{"--max-txn-ops=7"}, "ETCD_CONFIG_FILE="+file, "ETCD_NAME=env")
	if err != nil || c.Name != "from-file" || c.MaxTxnOps != 128 {
		t.Fatalf("config %+v, error %v", c, err)
	}
	if !slices.Equal(warnings, []string{"ignored because of the config file: --max-txn-ops, ETCD_NAME"}) {
		t.Fatalf("warnings %q", warnings)
	}
}

func TestConfigFileDropsNoProtectionOfAFlag(t *testing.T) {
	const secure = "client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: ca}\n"
	for _, c := range []struct {
		file, given string
		refused     bool
	}{
		{secure, "--client-crl-file=list", true},
		{secure, "ETCD_PEER_CRL_FILE=list", true},
		{secure, "--trusted-ca-file=other", true},
		{secure, "--listen-client-urls=https://localhost:2379", true},
		{"name: n", "--cert-file=c", true},
		{"name: n", "--peer-client-cert-auth", true},
		{"name: n", "--audit-log-path=log", true},
		{"name: n", "ETCD_INITIAL_ROOT_PASSWORD=SECRET", true},
		{"tls-min-version: TLS1.2", "--tls-min-version=TLS1.3", true},
		{"tls-min-version: TLS1.3", "--tls-min-version=TLS1.2", false},
		{secure, "--trusted-ca-file=ca", false},
		{secure, "--cert-file=other", false},
		{secure, "--listen-metrics-urls=https://localhost:2381", false},
		{"name: n", "--client-cert-auth=false", false},
		{"name: n", "ETCD_CORS=*", false},
	} {
		file := filepath.Join(t.TempDir(), "c.yaml")
		if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		args := []string{"--config-file", file}
		if strings.HasPrefix(c.given, "--") {
			args = append(args, c.given)
		}
		_, _, err := load(t, args, c.given)
		name, _, _ := strings.Cut(c.given, "=")
		if (err != nil) != c.refused || c.refused && (!strings.HasPrefix(err.Error(), name+" would be ignored") || strings.Contains(err.Error(), "SECRET")) {
			t.Errorf("%s beside %q: %v", c.given, c.file, err)
		}
	}
}

func TestConfigFileThatCannotBeReadIsAnError(t *testing.T) {
	dir := t.TempDir()
	big := filepath.Join(dir, "big")
	if err := os.WriteFile(big, make([]byte, maxFileBytes+1), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		filepath.Join(dir, "missing"): "no such file",
		dir:                           "is a directory",
		big:                           "check that it is the right file",
	} {
		if _, _, err := load(t, []string{"--config-file", path}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", path, err, want)
		}
	}
}

func FuzzConfigFile(f *testing.F) {
	f.Add([]byte("name: x\nlog-outputs: [a, b]\n"))
	f.Add([]byte(`{"client-transport-security":{"cert-file":""},"grpc-keepalive-interval":1}`))
	f.Add([]byte("a: &a [*a]"))
	f.Fuzz(func(t *testing.T, content []byte) {
		l := &loader{}
		parseFile(l, "f", content)
		l.config.EnsureDefaults()
		if len(l.problems) == 0 {
			_ = l.config.Validate() // may find problems, must not panic
		}
	})
}
