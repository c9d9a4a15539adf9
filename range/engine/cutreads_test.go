package engine

import (
	"errors"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/tests/deadline"
)

func TestBlockThatFailsAfterCheckExciseHalts(t *testing.T) {
	for _, overMemTable := range []bool{false, true} {
		var broken atomic.Bool
		ended := make(chan error, 2)
		m := openModelled(t, func(err error) { ended <- err; select {} }, func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileReadAt && op.Offset == 0 {
				return syscall.EIO
			}
			return nil
		})
		span := pebble.KeyRange{Start: []byte("q"), End: []byte("r")}
		err := m.CheckExcise(span.Start, span.End)
		if err == nil && overMemTable {
			err = m.write()
		}
		if err != nil {
			t.Fatal(err)
		}
		broken.Store(true)
		go func() {
			ended <- errors.Join(m.change(dropSpan, func() error {
				defer m.BeginExcise()()
				return m.DB.Excise(t.Context(), span)
			}), m.flush())
		}()
		if err := deadline.Receive(t, ended); !errors.As(err, new(*FatalError)) {
			t.Errorf("over a memtable: %v: %v", overMemTable, err)
		}
		m.checkRestart(t, "after the halt")
	}
}

func TestKnownBadBlockDoesNotStopAnExcise(t *testing.T) {
	const name = "data/other.sst"
	var result error
	m := openModelled(t, nil, func(op errorfs.Op) error {
		if op.Path == name && op.Kind == errorfs.OpFileReadAt {
			return result
		}
		return nil
	})
	if err := vfs.Copy(m.mem, "data/"+identityFile, name); err != nil {
		t.Fatal(err)
	}
	f, err := m.Options.FS.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	read := func(want error, halts bool) {
		t.Helper()
		result = want
		if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, want) || (m.Fault.Err() != nil) != halts {
			t.Fatalf("read: %v, fault: %v", err, m.Fault.Err())
		}
	}
	read(syscall.EIO, false)
	if err := m.CheckExcise([]byte("q"), []byte("r")); err != nil {
		t.Fatal(err)
	}
	defer m.BeginExcise()()
	read(syscall.EIO, false)
	read(nil, false) // The check may have relied on a block that works at times.
	read(syscall.EIO, true)
}
