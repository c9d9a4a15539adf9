package config

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// outcome is what loading a configuration must give.
type outcome struct {
	input   string
	values  string // NAME=VALUE of options, separated by spaces
	warning string // part of a warning; empty for no warning
	err     string // part of the error; empty for no error
}

func (want outcome) check(t *testing.T, c Config, warnings []string, err error) {
	t.Helper()
	if (err == nil) != (want.err == "") || err != nil && !strings.Contains(err.Error(), want.err) {
		t.Errorf("%q: error %v, want %q", want.input, err, want.err)
	}
	if err != nil {
		return
	}
	if all := strings.Join(warnings, "\n"); (all == "") != (want.warning == "") || !strings.Contains(all, want.warning) {
		t.Errorf("%q: warnings %q, want %q", want.input, warnings, want.warning)
	}
	for _, pair := range strings.Fields(want.values) {
		name, value, _ := strings.Cut(pair, "=")
		if o, _ := findOption(name); c.option(o.name).get() != value {
			t.Errorf("%q: %s is %s, want %s", want.input, name, c.option(o.name).get(), value)
		}
	}
}

func TestFilesThatEtcdStartsWith(t *testing.T) {
	for _, tc := range []outcome{
		{input: "proxy: 'off'\nproxy-failure-wait: 5000\nproxy-refresh-interval: 30000\nproxy-dial-timeout: 1000\nproxy-write-timeout: 5000\nproxy-read-timeout: 0"},
		{input: "enable-v2: false\ndebug: false\nlog-package-levels:\nlog-output: default"},
		{input: "enable-v2: true", warning: "no effect"},
		{input: "proxy: on", warning: "full member"},
		{input: "logger: capnslog", warning: "no effect"},
		{input: "wal-dir: /wal", warning: "data directory"},
		{input: "debug: true", values: "log-level=debug", warning: "log-level"},
		{input: "experimental-watch-progress-notify-interval: 5000000000", values: "watch-progress-notify-interval=5s", warning: "old name"},
		{input: "compaction-batch-limit: 7\nexperimental-compaction-batch-limit: 9", values: "compaction-batch-limit=7", warning: "old name"},
		{input: "experimental-compaction-batch-limit: many", values: "compaction-batch-limit=1000", warning: "ignored"},
		{input: "feature-gates: LeaseCheckpoint=true, LeaseCheckpointPersist = true", warning: "LeaseCheckpointPersist"},
		{input: "enable-pprof: yes\nenable-grpc-gateway: Off\npre-vote: y", values: "enable-pprof=true enable-grpc-gateway=false"},
		{input: "name: no", values: "name=no"},
		{input: "quota-backend-bytes: 8.589934592e+09\nmax-txn-ops: 0x100\nmax-request-bytes: 2_000_000\nsnapshot-count: 1e4",
			values: "quota-backend-bytes=8589934592 max-txn-ops=256 max-request-bytes=2000000"},
		{input: "max-txn-ops: 1.5", err: "whole number"},
		{input: "grpc-keepalive-timeout: 3e+10", values: "grpc-keepalive-timeout=30s"},
		{input: "auto-compaction-mode: revision\nauto-compaction-retention: 1e+06", values: "auto-compaction-retention=1000000"},
		{input: "name: &n a\ndata-dir: *n\nlog-outputs: [*n]", values: "data-dir=a log-outputs=a"},
		{input: "client-transport-security: &tls {trusted-ca-file: ca, key-file: k}\npeer-transport-security:\n  key-file: own\n  <<: *tls",
			values: "peer-trusted-ca-file=ca peer-key-file=own key-file=k", warning: "is not https"},
		{input: "x-common: &c {name: a}\n<<: [*c, {name: b}]", values: "name=a", warning: `unknown key "x-common"`},
		{input: "---\nname: a\n---\n", values: "name=a"},
		{input: "name: a\n---\nname: b", values: "name=a", warning: "only the first"},
		{input: "name: a\nname: b", values: "name=b", warning: "line 2"},
		{input: "\ufeffName: a\r\nDATA-DIR: d\r\n", values: "name=a data-dir=d"},
		{input: "name: a\ninitial-cluster: default=http://localhost:2380", values: "initial-cluster=a=http://localhost:2380"},
		{input: "listen-client-urls: http://0.0.0.0:12379", values: "advertise-client-urls=http://localhost:12379", warning: "advertise-client-urls"},
		{input: "client-transport-security: {allowed-cn: [a, b]}", values: "client-cert-allowed-cn=a,b"},
		{input: "peer-transport-security: {peer-client-cert-auth: true}", values: "peer-client-cert-auth=true"},
		{input: "discovery-config: {dial-timeout: 2000000000, secure: {insecure-transport: true}, auth: {password: }}"},
		{input: "discovery-config: {token: t, endpoints: [a]}", values: "discovery-endpoints=a"},

		{input: "quota-backend-byte: 5", warning: `line 1: unknown key "quota-backend-byte" is ignored; the nearest known key is "quota-backend-bytes"`},
		{input: "client-transport-security: {cert-flie: }", warning: `"client-transport-security.cert-file"`},
		{input: "client-transport-security: {client-cert-auht: false}", warning: "unknown key"},
		{input: "client-transport-security: {ca-file: ca, trusted-ca-file: ca}", warning: "unknown key"},

		// The server would be less protected than the file asks.
		{input: "client-transport-security: {client-cert-auht: true}", err: "less protected"},
		{input: "peer-transport-security: {trusted_ca_file: ca}", err: `"peer-transport-security.trusted-ca-file"`},
		{input: "peer-transport-security: {ca-file: ca}", err: "less protected"},
		{input: "client-transport-securty: {client-cert-auth: true}", err: "less protected"},
		{input: "tls-min-verison: TLS1.3", err: "less protected"},
		{input: "name: a\n---\nclient-transport-security: {client-cert-auth: true}", err: "less protected"},

		{input: "client-transport-security:\n\u00a0\u00a0\u00a0\u00a0client-cert-auth: true", err: "less protected"},

		{input: "# nothing\n", warning: "is empty"},
		{input: "socket-options:\n\treuse-port: true", err: "line 2"},
		{input: "name:\u00a0a\ndata-dir: d", err: "line 2"},
		{input: "```yaml\nname: a\n```", err: "cannot start any token"},
		{input: "&a {<<: *a}", err: "too large"},
	} {
		c, warnings, err := loadFile(t, tc.input)
		tc.check(t, c, warnings, err)
	}
}

func TestFlagsThatEtcdStartsWith(t *testing.T) {
	lookup := lookupHost
	defer func() { lookupHost = lookup }()
	lookupHost = func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if host == "a.example" {
			return []netip.Addr{netip.MustParseAddr("10.0.0.1")}, nil
		}
		return nil, fmt.Errorf("no such host %s", host)
	}
	for _, tc := range []outcome{
		{input: "--warning-unary-request-duration=1us", values: "warning-unary-request-duration=1µs"},
		{input: "--warning-unary-request-duration=0", values: "warning-unary-request-duration=300ms", warning: "using 300ms"},
		{input: "--watch-progress-notify-interval=1ms", values: "watch-progress-notify-interval=10ms", warning: "using"},
		{input: "--grpc-keepalive-min-time=0 --grpc-keepalive-interval=-1s", values: "grpc-keepalive-min-time=5s grpc-keepalive-interval=0s", warning: "using"},
		{input: "--max-txn-ops=18446744073709551615", values: "max-txn-ops=65536", warning: "using 65536"},
		{input: "--bcrypt-cost=32", values: "bcrypt-cost=10", warning: "using 10"},
		{input: "--compaction-batch-limit=0 --auth-token-ttl=0 --max-concurrent-streams=0 --self-signed-cert-validity=0", values: "auth-token-ttl=300", warning: "using"},
		{input: "--auto-compaction-retention=87600", values: "auto-compaction-retention=87600h0m0s"},
		{input: "--auto-compaction-retention=5ns", values: "auto-compaction-retention=1ms"},
		{input: "--auto-compaction-mode=revision --auto-compaction-retention=5m", values: "auto-compaction-retention=300000000000", warning: "using"},
		{input: "--log-level=INFO --log-format= --initial-cluster-token= --initial-cluster= --log-outputs=", values: "log-level=info log-format=json"},
		{input: "--log-level=warning", values: "log-level=warn"},
		{input: "--metrics=all", values: "metrics=basic", warning: "using basic"},
		{input: "--log-outputs=systemd/journal", values: "log-outputs=stderr", warning: "using stderr"},
		{input: "--peer-cert-allowed-cn=a,,b,", values: "peer-cert-allowed-cn=a,b"},
		{input: "--snapshot-count=18446744073709551615 --backend-batch-limit=-1", warning: "no effect"},
		{input: "--memory-mlock", warning: "no effect"},
		{input: "--distributed-tracing-sampling-rate=-1", values: "distributed-tracing-sampling-rate=0", warning: "using 0"},
		{
			input: "--experimental-enable-distributed-tracing --experimental-distributed-tracing-address=127.0.0.1:1 " +
				"--experimental-distributed-tracing-service-name=s --experimental-distributed-tracing-instance-id=i --experimental-distributed-tracing-sampling-rate=7",
			values: "enable-distributed-tracing=true distributed-tracing-address=127.0.0.1:1 " +
				"distributed-tracing-service-name=s distributed-tracing-instance-id=i distributed-tracing-sampling-rate=7",
			warning: "old name",
		},
		{input: "--peer-election-timeout=5 --vv --test.outputdir=x", warning: "no effect"},
		{input: "--experimental-initial-corrupt-check --experimental-enable-lease-checkpoint=true", warning: "no effect"},
		{input: "--listen-peer-urls=http://0.0.0.0:2380 --initial-cluster=default=http://10.0.0.1:2380,b=http://10.0.0.2:2380",
			values: "initial-advertise-peer-urls=http://10.0.0.1:2380"},
		{input: "--initial-advertise-peer-urls=http://10.0.0.1:2380 --initial-cluster=default=http://a.example:2380"},
		{input: "--initial-advertise-peer-urls=http://10.0.0.2:2380 --initial-cluster=default=http://a.example:2380", err: "missing from"},
		{input: "--initial-advertise-peer-urls=http://10.0.0.1:2380 --initial-cluster=default=http://b.example:2380", err: "missing from"},
	} {
		c, warnings, err := load(t, strings.Fields(tc.input))
		tc.check(t, c, warnings, err)
	}
}

// Earlier releases ignored these variables whatever they held.
func TestVariablesOfOldEtcdNeverStopTheStart(t *testing.T) {
	for _, o := range foreignOptions {
		if o.removed {
			if _, _, err := load(t, []string{"--" + o.name + "=1"}, variableOf(o.name)+"=?"); err != nil {
				t.Error(err)
			}
			if _, _, err := load(t, nil, variableOf(o.name)+"=?"); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestLogFileIsRotated(t *testing.T) {
	dir := t.TempDir()
	c, _, err := load(t, []string{"--enable-log-rotation", `--log-rotation-config-json={"maxsize": 1}`, "--log-outputs=" + filepath.Join(dir, "h.log")})
	if err != nil {
		t.Fatal(err)
	}
	lg, sync, err := c.NewLogger()
	if err != nil {
		t.Fatal(err)
	}
	for range 25 {
		lg.Info(strings.Repeat("x", 100<<10))
	}
	sync()
	files, err := os.ReadDir(dir)
	if err != nil || len(files) < 2 {
		t.Fatalf("files %v, error %v", files, err)
	}
	for _, f := range files {
		if info, err := f.Info(); err != nil || info.Size() > 1<<20 {
			t.Errorf("%s: %v, %v", f.Name(), info, err)
		}
	}

	c.LogOutputs = []string{dir}
	if _, _, err := c.NewLogger(); err == nil {
		t.Error("a directory was accepted as a log file")
	}
}

func TestUsageGroupsFlagsAndShowsTypes(t *testing.T) {
	usage := Usage(true)
	for _, want := range []string{"\nCluster:\n", "--max-txn-ops int (default 128)\n", "--grpc-keepalive-timeout duration (default 20s)\n",
		"--listen-client-urls urls (default http://localhost:2379)\n", "--enable-pprof\n", "--config-file path\n"} {
		if !strings.Contains(usage, want) {
			t.Errorf("no %q in:\n%s", want, usage)
		}
	}
}

func TestShortUsageHasExactlyTheEverydayFlags(t *testing.T) {
	usage := Usage(false)
	for _, name := range everydayFlags {
		if !strings.Contains(usage, "\n  --"+name+" ") {
			t.Errorf("no --%s in:\n%s", name, usage)
		}
	}
	if strings.Count(usage, "\n  --") != len(everydayFlags)+1 || strings.Contains(usage, "Tracing:") {
		t.Errorf("want only these flags and --config-file, and no empty group:\n%s", usage)
	}
}
