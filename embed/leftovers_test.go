package embed_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// failStart starts a changed copy of cfg, which must fail within limit.
func failStart(t *testing.T, cfg embed.Config, limit time.Duration, change func(*embed.Config)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	change(&cfg)
	if s, err := embed.Start(ctx, &cfg); err == nil {
		t.Fatal("it started", s.Close())
	}
}

func TestAFailedStartRemovesOnlyTheDataThatItCreated(t *testing.T) {
	cfg, ctx, used := onDisk(t), deadline.Context(t), prometheus.NewRegistry()
	cfg.Dir = filepath.Join(cfg.Dir, "data")
	embedtest.Start(t, func(c *embed.Config) { c.Registerer = used })
	badAudit := func(c *embed.Config) { c.Flags = []string{"--audit-log-path", t.TempDir()} }
	for name, change := range map[string]func(*embed.Config){
		"audit log":  badAudit,
		"registerer": func(c *embed.Config) { c.Registerer = used },
		"wrong peer": func(c *embed.Config) {
			c.InitialCluster = "default=" + withPeer(t, c) + ",b=http://" + ports.Loopback(t)
		},
	} {
		failStart(t, *cfg, 500*time.Millisecond, change)
		if entries, err := os.ReadDir(cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("%s: the directory has %v", name, entries)
		}
	}

	own := filepath.Join(cfg.Dir, "notes")
	must(0, errors.Join(os.Mkdir(cfg.Dir, 0o700), os.WriteFile(own, nil, 0o600)))
	failStart(t, *cfg, time.Minute, badAudit)
	if entries := must(os.ReadDir(cfg.Dir)); len(entries) != 1 || entries[0].Name() != "notes" {
		t.Fatalf("the program's directory has %v", entries)
	}

	s := must(embed.Start(ctx, cfg))
	must(s.Client().Put(ctx, "k", "v"))
	failStart(t, *cfg, time.Minute, badAudit)
	must(0, s.Close())
	failStart(t, *cfg, time.Minute, badAudit)
	s = must(embed.Start(ctx, cfg))
	defer s.Close()
	if must(s.Client().Get(ctx, "k")).Count != 1 {
		t.Error("the key is lost")
	}
}

func TestAFailedStartKeepsDataThatMayHaveTakenPart(t *testing.T) {
	a, b, ctx := onDisk(t), onDisk(t), deadline.Context(t)
	peerA, peerB := withPeer(t, a), withPeer(t, b)
	b.Name, b.ClusterState, b.InitialCluster = "b", "existing", "default="+peerA+",b="+peerB
	first := must(embed.Start(ctx, a))
	defer first.Close()
	must(first.Client().MemberAddAsLearner(ctx, []string{peerB}))
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	b.Logger = zaptest.NewLogger(t).WithOptions(zap.Hooks(func(e zapcore.Entry) error {
		if e.Message == "cluster members" { // It is about to connect to them.
			cancel()
		}
		return nil
	}))
	if _, err := embed.Start(starting, b); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	must(os.Stat(filepath.Join(b.Dir, "engine")))
	must(0, must(embed.Start(ctx, b)).Close())
}

func TestCloseEndsConnectionsToS3(t *testing.T) {
	var connections atomic.Int32
	closed := make(chan struct{}, 100)
	bucket := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		if r.URL.Query().Has("list-type") {
			fmt.Fprint(w, "<ListBucketResult><Name>bucket</Name></ListBucketResult>")
			return
		}
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, "<Error><Code>NoSuchKey</Code></Error>")
	}))
	bucket.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			connections.Add(1)
		case http.StateClosed:
			closed <- struct{}{}
		}
	}
	bucket.Start()
	defer bucket.Close()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range map[string]string{
		"HOME": t.TempDir(), "AWS_ENDPOINT_URL_S3": bucket.URL, "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true",
	} {
		t.Setenv(name, value)
	}
	s := embedtest.Start(t, func(c *embed.Config) { c.Flags = []string{"--restore-from=s3://bucket/a", "--restore-allow-empty"} })
	if int(connections.Load()) == len(closed) {
		t.Fatal("no connection is open")
	}
	must(0, s.Close())
	for range connections.Load() {
		select {
		case <-closed:
		case <-time.After(10 * time.Second): // An idle connection expires after 15.
			t.Fatal("a connection has outlived the server")
		}
	}
}

func TestAStartRemovesOnlyItsOwnSnapshots(t *testing.T) {
	cfg := onDisk(t)
	stays := map[string]bool{"etcd.db": true, "20260101": true, "20260102/etcd.db": true, "000001/000000.sst": false}
	for name := range stays {
		path := filepath.Join(cfg.Dir, "snapshots", name)
		must(0, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)))
	}
	must(0, must(embed.Start(deadline.Context(t), cfg)).Close())
	for name, want := range stays {
		if _, err := os.Stat(filepath.Join(cfg.Dir, "snapshots", name)); (err == nil) != want {
			t.Errorf("%s: stays=%v, but Stat returns %v", name, want, err)
		}
	}
}
