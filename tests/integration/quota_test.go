package integration

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestSmallQuota(t *testing.T) {
	t.Parallel()
	const quota, size = 13 * 4 * kib, 4 * kib
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // never fails
	for name, value := range map[string]string{"random": string(random), "compressible": strings.Repeat("v", size)} {
		t.Run(name, func(t *testing.T) {
			n := testcluster.Start(t, testcluster.Options{Configure: func(cfg *config.Config) { cfg.QuotaBackendBytes = quota }})
			client, ctx := n.Client(), t.Context()
			for round := range 3 {
				accepted := 0
				for ; accepted <= quota/size; accepted++ {
					_, err := client.Put(ctx, fmt.Sprint("k", accepted), value)
					if errors.Is(err, rpctypes.ErrNoSpace) {
						break
					} else if err != nil {
						t.Fatal(err)
					}
				}
				if accepted == 0 || accepted > quota/size {
					t.Fatalf("round %d: %d puts were accepted, want 1 to %d", round, accepted, quota/size)
				}
				deleted, err := client.Delete(ctx, "k", clientv3.WithPrefix())
				if err != nil {
					t.Fatal(err)
				}
				if _, err := client.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
					t.Fatal(err)
				}
				if _, err := client.Defragment(ctx, n.Inside().ClientAddr()); err != nil {
					t.Fatal(err)
				}
				if gone, err := client.AlarmDisarm(ctx, &clientv3.AlarmMember{}); err != nil || len(gone.Alarms) != 1 {
					t.Fatalf("disarmed %v, %v; want one alarm", gone, err)
				}
			}
			if _, err := client.Put(ctx, "k", strings.Repeat("v", quota+1)); !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Errorf("a put larger than the quota: %v, want %v", err, rpctypes.ErrNoSpace)
			}
		})
	}
}

// Compression does not stretch a quota that is too large for the data to be measured by reading.
func TestQuotaCountsUncompressedBytes(t *testing.T) {
	t.Parallel()
	const quota, size = 8 * mib, 128 * kib
	client := testcluster.Start(t, testcluster.Options{Configure: func(cfg *config.Config) { cfg.QuotaBackendBytes = quota }}).Client()
	var accepted, rejected atomic.Int64
	var writers sync.WaitGroup
	for w := range 8 {
		writers.Go(func() {
			for i := range quota / size / 4 {
				switch _, err := client.Put(t.Context(), fmt.Sprint(w, "/", i), strings.Repeat("v", size)); {
				case err == nil:
					accepted.Add(size)
				case errors.Is(err, rpctypes.ErrNoSpace):
					rejected.Add(1)
				default:
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	if got := accepted.Load(); got > quota || got < quota/2 {
		t.Errorf("%d bytes were accepted and %d puts rejected with a quota of %d", got, rejected.Load(), quota)
	}
}

func TestQuotaWhenPutsEnterAtNodeWithoutReplicas(t *testing.T) {
	t.Parallel()
	const quota, size = 256 * kib, 16 * kib
	c := testcluster.StartCluster(t, 4, testcluster.Options{Configure: func(cfg *config.Config) {
		cfg.QuotaBackendBytes, cfg.Replicas = quota, 3
	}})
	// The replicas are on the nodes with the lowest IDs.
	entry := slices.MaxFunc(c.Nodes, func(a, b *testcluster.Node) int {
		if a.Inside().Core().NodeID < b.Inside().Core().NodeID {
			return -1
		}
		return 1
	})
	client, ctx := entry.Client(), bounded(t)
	for i := range quota/size + 1 {
		if _, err := client.Put(ctx, fmt.Sprint("k", i), strings.Repeat("v", size)); err != nil && !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatal(err)
		}
	}
	testcluster.Wait(t, func() string { return "NOSPACE" }, func() bool { return ctx.Err() != nil || entry.Inside().Core().Alarms.NoSpace() })
	if _, err := client.Put(t.Context(), "k", "v"); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("put: %v, want %v", err, rpctypes.ErrNoSpace)
	}
}

// ramfs reports a size of zero.
func TestFileSystemWithoutSize(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	n := testcluster.Start(t, testcluster.Options{FS: sizeless{fs}})
	for range 2 {
		if err := n.Inside().Core().Store.PollSpace(); err != nil {
			t.Error(err)
		}
		if _, err := n.Client().Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
		n.Close()
		n.Restart()
	}
}

type sizeless struct{ vfs.FS }

func (sizeless) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
