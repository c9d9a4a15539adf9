package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const objectBytes = 4 * kib

// objectValue is distinct for each seed, and half random.
func objectValue(seed int) string {
	v := make([]byte, objectBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)}).Read(v[:objectBytes/2]) // never fails
	return string(v)
}

func objectKey(prefix string, i int) string { return fmt.Sprintf("%s%05d", prefix, i) }

// putObjects gives key i the value objectValue(seed+i), and returns the last revision.
func putObjects(t *testing.T, c *clientv3.Client, prefix string, n, seed int) (rev int64) {
	t.Helper()
	for chunk := range slices.Chunk(rand.New(rand.NewPCG(uint64(seed), 1)).Perm(n), 20) {
		var ops []clientv3.Op
		for _, i := range chunk {
			ops = append(ops, clientv3.OpPut(objectKey(prefix, i), objectValue(seed+i)))
		}
		resp, err := c.Txn(t.Context()).Then(ops...).Commit()
		must(t)(nil, err)
		rev = resp.Header.Revision
	}
	return rev
}

func wantObjects(t *testing.T, c *clientv3.Client, prefix string, n, seed int) {
	t.Helper()
	resp, err := c.Get(t.Context(), prefix, clientv3.WithPrefix())
	if must(t)(nil, err); len(resp.Kvs) != n {
		t.Fatalf("%d keys under %q, want %d", len(resp.Kvs), prefix, n)
	}
	for i, kv := range resp.Kvs {
		if string(kv.Value) != objectValue(seed+i) {
			t.Fatalf("%s has another value", kv.Key)
		}
	}
}

func headRows(t *testing.T, n *testcluster.Node) (count int) {
	it, err := n.Inside().Core().DB.NewIter(&pebble.IterOptions{SkipPoint: func(k []byte) bool { return !mvcc.IsHeadKey(k) }})
	must(t)(nil, err)
	for ok := it.First(); ok; ok = it.Next() {
		count++
	}
	must(t)(nil, it.Close())
	return count
}

func TestLargeValuesMoveAndFreeTheirSpace(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 4, testcluster.Options{Splits: []string{"m"}, Configure: func(c *config.Config) {
		c.Replicas, c.QuotaBackendBytes = 3, 16*mib // a sixteenth of the quota is worth reclaiming
	}})
	putObjects(t, e.via, "a", 900, 0)
	putObjects(t, e.via, "z", 50, 0)
	holder, spare := e.holderAndSpare("a")
	wantObjects(t, holder.Client(), "a", 900, 0)
	must(t)(nil, holder.Inside().Core().Defragment(t.Context()))
	before := tableBytes(holder)
	if blobs := holder.Inside().Core().DB.Metrics().BlobFiles.LiveSize; int64(blobs) < before*8/10 {
		t.Fatalf("%d of %d bytes are in blob files", blobs, before)
	}
	e.move("a", holder, spare)
	testcluster.Wait(t, func() string { return fmt.Sprintf("free space: %d of %d bytes are left", tableBytes(holder), before) },
		func() bool { return tableBytes(holder) < before/3 })
	if n := headRows(t, spare); n < 900 {
		t.Errorf("the new replica has %d head rows", n)
	}
	wantObjects(t, spare.Client(), "a", 900, 0)
	wantObjects(t, holder.Client(), "z", 50, 0)
	e.wantConsistent()
}

func TestLargeValuesAreCountedDefragmentedAndRestored(t *testing.T) {
	t.Parallel()
	const keys = 600
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.QuotaBackendBytes = 64 * mib }})
	c, ctx := n.Client(), t.Context()
	putObjects(t, c, "k", keys, 0)
	must(t)(nil, n.Inside().Core().DB.Flush())
	rev := putObjects(t, c, "k", keys, keys)
	must(t)(c.Delete(ctx, objectKey("k", keys/2), clientv3.WithFromKey()))
	must(t)(c.Compact(ctx, rev+1, clientv3.WithCompactPhysical()))
	must(t)(c.Defragment(ctx, n.Inside().ClientAddr()))
	n.Close()
	n.Restart()
	const live = keys / 2 * objectBytes
	var inUse int64
	testcluster.Wait(t, func() string {
		return fmt.Sprintf("%d bytes in use, %d in files, for %d live", inUse, tableBytes(n), live)
	}, func() bool {
		_, inUse = n.Inside().Core().Size()
		return inUse >= live*9/10 && inUse < live*3/2 && tableBytes(n) < live
	})

	stream, err := c.Snapshot(ctx)
	must(t)(nil, err)
	saved, err := io.ReadAll(stream)
	must(t)(nil, err)
	path := filepath.Join(t.TempDir(), "snapshot.db")
	must(t)(nil, os.WriteFile(path, saved, 0o600))
	dir := filepath.Join(testcluster.Dir(t), "restored")
	must(t)(testcluster.Restore(ctx, path, node.RestoreConfig{Config: config.Config{DataDir: dir}}))
	restored := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.DataDir = dir }})
	wantObjects(t, restored.Client(), "k", keys/2, keys)
	if n := headRows(t, restored); n != keys/2 {
		t.Errorf("the restored store has %d head rows", n)
	}
}

func TestCorruptBlobFileStopsOnlyItsRange(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	c := n.Client()
	putObjects(t, c, "a", 100, 0)
	putObjects(t, c, "b", 100, 1000) // the Raft log forgets the first ones
	putObjects(t, c, "z", 100, 2000)
	n.Close()
	files, err := filepath.Glob(filepath.Join(n.Dir(), "engine", "*.blob"))
	must(t)(nil, err)
	for _, path := range files {
		content, err := os.ReadFile(path)
		must(t)(nil, err)
		if at := bytes.Index(content, []byte(objectValue(50)[100:132])); at >= 0 {
			content[at] ^= 1
			must(t)(nil, os.WriteFile(path, content, 0o600))
		}
	}
	n.Restart()
	if _, err := c.Get(t.Context(), objectKey("a", 50)); err == nil {
		t.Fatal("the corrupt value was served")
	}
	core := n.Inside().Core()
	if ranges, outside := core.Damaged(); outside || !slices.Equal(ranges, []uint64{core.Router.Directory().Lookup([]byte("a")).RangeId}) {
		t.Errorf("corrupt ranges: %v, and outside them: %t", ranges, outside)
	}
	wantObjects(t, c, "z", 100, 2000)
}

// slowBlobFS makes reads of blob files wait for release while slow is set.
type slowBlobFS struct {
	slow, waiting atomic.Bool
	release       chan struct{}
}

func (s *slowBlobFS) wait(op errorfs.Op) error {
	if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") && s.slow.Load() {
		s.waiting.Store(true)
		<-s.release
	}
	return nil
}

func TestColdReadDoesNotHoldUpOtherWrites(t *testing.T) {
	t.Parallel()
	disk := &slowBlobFS{release: make(chan struct{})}
	release := sync.OnceFunc(func() { close(disk.release) })
	defer release()
	n := testcluster.Start(t, testcluster.Options{FS: errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(disk.wait))})
	c := n.Client()
	putObjects(t, c, "k", 100, 0)
	n.Close()
	n.Restart()
	must(t)(c.Put(t.Context(), "warm", "1"))
	disk.slow.Store(true)
	cold := make(chan error, 1)
	go func() {
		resp, err := c.Put(t.Context(), objectKey("k", 7), "new", clientv3.WithPrevKV())
		if err == nil && string(resp.PrevKv.Value) != objectValue(7) {
			err = errors.New("another previous value")
		}
		cold <- err
	}()
	testcluster.Wait(t, func() string { return "the cold read" }, disk.waiting.Load)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t)(c.Put(ctx, "warm", "2"))
	release()
	must(t)(nil, deadline.Receive(t, cold))
}

// meteredFS counts the bytes written to its files.
type meteredFS struct {
	vfs.FS
	written *atomic.Int64
}

func (fs meteredFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.wrap(fs.FS.Create(name, c))
}

func (fs meteredFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.wrap(fs.FS.ReuseForWrite(oldname, newname, c))
}

func (fs meteredFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return meteredFile{f, fs.written}, nil
}

type meteredFile struct {
	vfs.File
	written *atomic.Int64
}

func (f meteredFile) Write(p []byte) (int, error) {
	f.written.Add(int64(len(p)))
	return f.File.Write(p)
}

// The store is several memtables large, is overwritten three times, and is compacted meanwhile.
func TestLargeValuesAreWrittenFewTimes(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	const keys, rounds, clients = 1600, 12, 16
	fs := meteredFS{vfs.Default, new(atomic.Int64)}
	n := testcluster.Start(t, testcluster.Options{FS: fs, Configure: func(c *config.Config) { c.EngineMemTableBytes = 2 * mib }})
	c := n.Client()
	rev := putObjects(t, c, "k", keys, 0)
	before := fs.written.Load()
	for round := range rounds {
		var writers sync.WaitGroup
		for w := range clients {
			writers.Go(func() {
				random := rand.New(rand.NewPCG(uint64(round), uint64(w)))
				for range keys / 4 / clients {
					if _, err := c.Put(t.Context(), objectKey("k", random.IntN(keys)), objectValue(random.IntN(1<<24))); err != nil {
						t.Error(err)
					}
				}
			})
		}
		writers.Wait()
		rev += keys / 4
		must(t)(c.Compact(t.Context(), rev, clientv3.WithCompactPhysical()))
	}
	perByte := float64(fs.written.Load()-before) / (rounds * keys / 4 * objectBytes)
	t.Logf("%.2f bytes written per byte put", perByte)
	if perByte > 4*float64(testcluster.ClusterSize(t)) {
		t.Errorf("%.2f bytes were written per byte put:\n%s", perByte, n.Inside().Core().DB.Metrics())
	}
}
