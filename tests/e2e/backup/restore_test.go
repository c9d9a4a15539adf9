package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func smallSnapshot(t *testing.T, keys int) string {
	c := testcluster.Start(t, testcluster.Options{}).Client()
	for i := range keys {
		must(c.Put(t.Context(), fmt.Sprint("key", i), strings.Repeat("value", 1000)))(t)
	}
	return save(t, c)
}

func wantNoDirectory(t *testing.T, what, dir string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("%s: the directory is left", what)
	}
}

func TestFailedRestoreLeavesNoDirectory(t *testing.T) {
	path := smallSnapshot(t, 10)
	good, cfg := must(os.ReadFile(path))(t), newHawser(t, 1, 0).restoreConfig(0)
	for name, c := range map[string]struct {
		content []byte
		want    error
	}{
		"empty":            {nil, etcdfile.ErrNotEtcd},
		"foreign":          {bytes.Repeat([]byte("text\n"), 9000), etcdfile.ErrNotEtcd},
		"half":             {good[:len(good)/2], etcdfile.ErrDamaged},
		"one byte short":   {good[:len(good)-1], etcdfile.ErrDamaged},
		"no checksum":      {good[:len(good)-32], etcdfile.ErrNoChecksum},
		"appended":         {append(slices.Clone(good), '\n'), etcdfile.ErrDamaged},
		"an altered value": {bytes.Replace(good, []byte("value"), []byte("VALUE"), 1), etcdfile.ErrDamaged},
	} {
		bad := filepath.Join(t.TempDir(), "bad.db")
		check(t, os.WriteFile(bad, c.content, 0o600))
		_, err := testcluster.Restore(t.Context(), bad, cfg)
		wantNoDirectory(t, name, cfg.DataDir, err, c.want)
	}

	interrupted := cfg
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupted.Progress = func(stage backup.Stage, _ float64) {
		if stage == backup.Loading {
			cancel()
		}
	}
	_, err := testcluster.Restore(ctx, path, interrupted)
	wantNoDirectory(t, "interrupted", cfg.DataDir, err, context.Canceled)

	// The disk fills up at each check in turn, until the restore needs no further one.
	for allowed := 0; ; allowed++ {
		var checks atomic.Int64
		target := must(cfg.Target())(t)
		target.FreeBytes = func() (uint64, error) {
			return uint64(max(int64(allowed)-checks.Add(1)+1, 0)) << 30, nil
		}
		if _, err = datadir.Restore(t.Context(), path, target); err == nil {
			if allowed < 3 {
				t.Errorf("the free space was checked only %d times", allowed)
			}
			break
		}
		wantNoDirectory(t, "full disk", cfg.DataDir, err, scratch.ErrNoSpace)
	}
	if _, err := testcluster.Restore(t.Context(), path, cfg); !errors.Is(err, engine.ErrNotEmpty) || !datadir.HasData(cfg.DataDir) {
		t.Errorf("a second restore into the directory: %v", err)
	}
}

func TestServerRejectsTheDirectoryOfACrashedRestore(t *testing.T) {
	h, crashed := newHawser(t, 1, 0), newHawser(t, 1, 0).Nodes[0]
	cfg := h.restoreConfig(0)
	cfg.Progress = func(stage backup.Stage, _ float64) {
		if stage == backup.Reading {
			check(t, errors.Join(os.RemoveAll(crashed.Dir()), os.CopyFS(crashed.Dir(), os.DirFS(cfg.DataDir))))
		}
	}
	must(testcluster.Restore(t.Context(), smallSnapshot(t, 20), cfg))(t)
	wantRejected(t, crashed, engine.ErrRestoreInterrupted.Error())
}

func TestClusterIDDependsOnTheRestoredData(t *testing.T) {
	h, one, other := newHawser(t, 4, 0), smallSnapshot(t, 2), smallSnapshot(t, 3)
	restore := func(member int, path string, bump uint64) uint64 {
		cfg := h.restoreConfig(member)
		cfg.BumpRevision = bump
		return must(testcluster.Restore(t.Context(), path, cfg))(t).ClusterID
	}
	first, same, otherFile, otherBump := restore(0, one, 0), restore(1, one, 0), restore(2, other, 0), restore(3, one, 5)
	if same != first || otherFile == first || otherBump == first {
		t.Errorf("cluster IDs: %x and %x, %x with another file, %x with a bump", first, same, otherFile, otherBump)
	}
}

func TestRestoredNodeGrowsAndItsLearnerServesSnapshots(t *testing.T) {
	h := newHawser(t, 1, 0)
	h.restore(smallSnapshot(t, 10), 0)
	c := h.start().Nodes[0].Client()
	learner := newLearner(t, h, c)
	killAtEnd(t, learner, h.Nodes[0])
	if r := newHawser(t, 1, 0).restore(save(t, learner.Client()), 0); r.Keys != 10 {
		t.Errorf("the learner's snapshot has %d keys, want 10", r.Keys)
	}
}

// newLearner adds a second member to a cluster of one, and starts it.
func newLearner(t *testing.T, h *hawser, c *clientv3.Client) *testcluster.Node {
	peer := url.URL{Scheme: "http", Host: ports.Loopback(t)}
	must(c.MemberAddAsLearner(t.Context(), []string{peer.String()}))(t)
	return testcluster.Start(t, testcluster.Options{Configure: func(cfg *config.Config) {
		cfg.Name, cfg.InitialCluster, cfg.InitialClusterState = "n2", h.initial+",n2="+peer.String(), config.ClusterExisting
		cfg.ListenPeerURLs, cfg.InitialAdvertisePeerURLs = []url.URL{peer}, []url.URL{peer}
	}})
}
