// Package embedtest gives a test a Hawser server or cluster that keeps its data in memory and stops
// when the test ends. Errors in a server's log go to the test's log.
package embedtest

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/embed"
)

const startTimeout = time.Minute

// Start starts a single server without a listener. Each configure may change its configuration.
func Start(tb testing.TB, configure ...func(*embed.Config)) *embed.Server {
	tb.Helper()
	return start(tb, []*embed.Config{newConfig(tb)}, configure)[0]
}

// StartCluster starts a cluster whose members, named m1, m2 and so on, connect over Unix sockets.
// Each configure is called for each member. A test may close members early.
func StartCluster(tb testing.TB, members int, configure ...func(*embed.Config)) []*embed.Server {
	tb.Helper()
	if members < 1 {
		tb.Fatalf("embedtest: a cluster cannot have %d members", members)
	}
	sockets, err := os.MkdirTemp("", "hawser") // The path of tb.TempDir may be too long for a socket.
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(sockets) }) // It holds no data.
	configs, peers := make([]*embed.Config, members), make([]string, members)
	for i := range configs {
		c := newConfig(tb)
		c.Name = fmt.Sprint("m", i+1)
		c.Logger = c.Logger.Named(c.Name)
		peer := url.URL{Scheme: "unix", Path: filepath.Join(sockets, c.Name)}
		c.ListenPeerUrls, c.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
		configs[i], peers[i] = c, c.Name+"="+peer.String()
	}
	for _, c := range configs {
		c.InitialCluster = strings.Join(peers, ",")
	}
	return start(tb, configs, configure)
}

func newConfig(tb testing.TB) *embed.Config {
	c := embed.NewConfig()
	c.Dir = tb.TempDir() // Generated certificates are real files.
	c.Logger = zaptest.NewLogger(tb, zaptest.Level(zap.ErrorLevel))
	c.Flags = []string{"--bcrypt-cost=4"}
	return c
}

func start(tb testing.TB, configs []*embed.Config, configure []func(*embed.Config)) []*embed.Server {
	tb.Helper()
	for _, c := range configs {
		for _, change := range configure {
			change(c)
		}
	}
	limited, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	ctx, fail := context.WithCancelCause(limited)
	defer fail(nil)
	servers := make([]*embed.Server, len(configs))
	var starting sync.WaitGroup
	for i, c := range configs {
		starting.Go(func() {
			s, err := embed.Start(node.WithDisk(ctx, memory{vfs.NewMem()}), c)
			if err != nil {
				fail(fmt.Errorf("%s: %w", c.Name, err))
				return
			}
			servers[i] = s
			tb.Cleanup(func() {
				if err := s.Close(); err != nil {
					tb.Errorf("embedtest: close %s: %v", c.Name, err)
				}
			})
		})
	}
	starting.Wait()
	if err := context.Cause(ctx); err != nil {
		tb.Fatalf("embedtest: start: %v", err)
	}
	return servers
}

// memory is a file system without a size, which therefore never counts as full.
type memory struct{ vfs.FS }

func (memory) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
