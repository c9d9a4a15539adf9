package embed

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func writeConfig(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "etcd.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAFileMeansWhatItMeansToTheBinary(t *testing.T) {
	for _, text := range []string{
		"", "auto-compaction-retention: 2", "join: http://127.0.0.1:1\ninitial-cluster-token: t\naccept-proxies: true", `name: a
data-dir: d
listen-client-urls: https://127.0.0.1:1
listen-client-http-urls: https://127.0.0.1:2
listen-metrics-urls: http://127.0.0.1:3
listen-peer-urls: https://127.0.0.1:4
advertise-client-urls: https://127.0.0.1:5
initial-advertise-peer-urls: https://127.0.0.1:6
initial-cluster: a=https://127.0.0.1:6,b=https://127.0.0.1:7
initial-cluster-token: t
initial-cluster-state: existing
force-new-cluster: true
client-transport-security: {cert-file: c, key-file: k, client-cert-auth: true}
peer-transport-security: {cert-file: pc, key-file: pk}
heartbeat-interval: 500
election-timeout: 5000
quota-backend-bytes: 9999999
max-txn-ops: 7
max-request-bytes: 8888
auto-compaction-mode: revision
auto-compaction-retention: 12
watch-progress-notify-interval: 5s
unsafe-no-fsync: true
log-level: warn
log-outputs: [stdout]
snapshot-count: 5
shards: 3`,
	} {
		path := writeConfig(t, "memory-limit-bytes: 1GiB\n"+text)
		source, _, _ := parseFlags([]string{"--config-file", path})
		want, wantWarnings, err := source.Load(nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := ConfigFromFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, warnings, err := c.resolve(); err != nil || !reflect.DeepEqual(got, want) || !reflect.DeepEqual(warnings, wantWarnings) {
			t.Errorf("%v\n got %+v %q\nwant %+v %q", err, got, warnings, want, wantWarnings)
		}
	}
}

func TestFlagsOverrideFieldsAndFieldsTheFile(t *testing.T) {
	t.Setenv("ETCD_ZONE", "ignored")
	c, err := ConfigFromFile(writeConfig(t, "name: file\nmax-txn-ops: 1\nshards: 3\nauto-compaction-retention: 1\nheartbeat-interval: 7"))
	if err != nil {
		t.Fatal(err)
	}
	c.Name, c.MaxTxnOps, c.AutoCompactionRetention, c.TickMs, c.ListenClientUrls, c.ListenPeerUrls = "field", 2, "", 0, nil, nil
	c.Flags = []string{"--max-txn-ops", "3", "--listen-peer-urls=http://127.0.0.1:1"}
	n, _, err := c.resolve()
	if err != nil || !strings.HasPrefix(n.InitialCluster, "field=") || n.MaxTxnOps != 3 || n.Shards != 3 || n.Zone != "" ||
		n.AutoCompactionWindow != 0 || n.HeartbeatInterval != 100*time.Millisecond || n.MemoryLimitBytes != defaultMemoryLimitBytes ||
		n.ListenClientURLs != nil || n.AdvertiseClientURLs != nil || len(n.ListenPeerURLs) != 1 {
		t.Errorf("%v: %+v", err, n)
	}
}

func TestBadSettingsAreNamed(t *testing.T) {
	for want, c := range map[string]Config{
		"--shardz": {Flags: []string{"--shardz=1"}}, "shards=1": {Flags: []string{"shards=1"}}, "ConfigFromFile": {Flags: []string{"--config-file=f"}},
		"memory-limit": {MemoryLimitBytes: 1}, "election-timeout": {TickMs: 900}, "retention": {AutoCompactionRetention: "soon"},
		"cluster-state": {ClusterState: "old"},
	} {
		if _, _, err := c.resolve(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	for _, path := range []string{"", filepath.Join(t.TempDir(), "absent"), writeConfig(t, "max-txn-ops: many")} {
		if _, err := ConfigFromFile(path); err == nil {
			t.Errorf("%q was accepted", path)
		}
	}
}
