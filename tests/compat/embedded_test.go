package compat

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// TestEmbeddedEqualsEtcd makes the comparisons through the in-process client of package embed.
func TestEmbeddedEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	if testing.Short() {
		settings = settings.quick()
	}
	for _, ranges := range settings.Layouts {
		t.Run(fmt.Sprintf("ranges=%d", ranges), func(t *testing.T) {
			t.Parallel()
			Campaign{Target: Embedded{}, Seed: settings.Seed + 5000 + uint64(ranges), Steps: settings.Steps / 5, Ranges: ranges}.Run(t, settings)
		})
	}
	t.Run("expiry", func(t *testing.T) { compareLeaseExpiry(t, Embedded{}) })
	t.Run("locks", func(t *testing.T) { compareLocksAndElections(t, Embedded{}) })
}

// One directory passes from etcd to an embedded server, to the binary, and back.
func TestEmbeddedSharesDataDirectories(t *testing.T) {
	t.Parallel()
	ctx, dir, peer := deadline.Context(t), t.TempDir(), url.URL{Scheme: "http", Host: ports.Loopback(t)}
	version := int64(0)
	write := func(client *clientv3.Client) {
		t.Helper()
		resp, err := client.Put(ctx, "k", "v", clientv3.WithPrevKV())
		if err != nil || resp.PrevKv.GetVersion() != version {
			t.Fatalf("after %d writes: %v, %v", version, resp, err)
		}
		version++
	}
	process := func(s Server) {
		t.Helper()
		defer s.Stop()
		client, err := clientv3.NewFromURL(s.Endpoint())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		write(client)
	}
	embedded := func() {
		t.Helper()
		s, err := embed.Start(ctx, &embed.Config{Dir: dir, AdvertisePeerUrls: []url.URL{peer}, Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		write(s.Client())
	}
	flags := []string{"--data-dir", dir, "--initial-advertise-peer-urls", peer.String(), "--initial-cluster", "default=" + peer.String()}
	process(etcdServer{etcdtools.StartEtcd(t, flags...)})
	own := filepath.Join(dir, "config") // a file of the embedding program
	if err := os.WriteFile(own, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	embedded()
	if _, err := os.Stat(own); err != nil {
		t.Error(err)
	}
	process(Hawser{Flags: flags}.Start(t))
	embedded()
}
