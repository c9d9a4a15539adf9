package engine_test

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerCuts records what power failures leave while the manifest marker moves.
type markerCuts struct {
	*vfs.MemFS
	mu    sync.Mutex
	rng   *rand.Rand // nil: no failures yet
	disks []*vfs.MemFS
}

func (fs *markerCuts) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.MemFS.Create(name, c)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.rng != nil && strings.Contains(name, "marker.manifest") {
		for range 20 {
			fs.disks = append(fs.disks, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: fs.rng}))
		}
	}
	return f, err
}

// Remove is durable at once, which a file system may choose and MemFS never does.
func (fs *markerCuts) Remove(name string) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.rng != nil && strings.Contains(name, "marker.manifest") {
		disk := fs.CrashClone(vfs.CrashCloneCfg{})
		if err := disk.Remove(name); err != nil {
			return err
		}
		fs.disks = append(fs.disks, disk)
	}
	return fs.MemFS.Remove(name)
}

func TestPowerFailureWhileTheManifestIsReplaced(t *testing.T) {
	fs := &markerCuts{MemFS: vfs.NewCrashableMem()}
	e, err := openEngine(fs)
	if err != nil {
		t.Fatal(err)
	}
	written := acked{t: t, e: e}
	written.put(10)
	if err := errors.Join(e.Complete(), e.Close()); err != nil {
		t.Fatal(err)
	}

	fs.rng = rng()
	if e, err = openEngine(fs); err != nil { // every start writes a new manifest
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	if len(fs.disks) == 0 {
		t.Fatal("the marker did not move")
	}
	for i, disk := range fs.disks {
		e, err := openEngine(disk)
		if err != nil {
			t.Errorf("power failure %d: %v", i, err)
			continue
		}
		if lost := missing(t, e, written.next); lost > 0 {
			t.Errorf("power failure %d lost %d rows", i, lost)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
