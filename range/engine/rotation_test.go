package engine

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// openFailing opens an engine whose disk then fails some operations on the paths with a suffix.
func openFailing(t *testing.T, abort func(error), cause error, suffix string, kinds ...errorfs.OpKind) *Engine {
	t.Helper()
	var failing atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if failing.Load() && strings.HasSuffix(op.Path, suffix) && slices.Contains(kinds, op.Kind) {
			return cause
		}
		return nil
	}))
	e, err := Open(Config{FS: fs, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, Abort: abort})
	if err != nil {
		t.Fatal(err)
	}
	failing.Store(true)
	return e
}

// Each case ends its process, so it runs in a child.
func TestFailedRotationAbortsWithItsCause(t *testing.T) {
	const childEnv, aborted = "HAWSER_TEST_ROTATION", 7
	for name, fault := range map[string]struct {
		cause  error
		suffix string
		kinds  []errorfs.OpKind
	}{
		"write":     {syscall.ENOSPC, ".log", []errorfs.OpKind{errorfs.OpFileWrite}},
		"sync":      {syscall.ENOSPC, ".log", []errorfs.OpKind{errorfs.OpFileSync, errorfs.OpFileSyncData}},
		"create":    {syscall.ENOSPC, ".log", []errorfs.OpKind{errorfs.OpCreate, errorfs.OpReuseForWrite}},
		"missing":   {syscall.ENOENT, ".log", []errorfs.OpKind{errorfs.OpCreate, errorfs.OpReuseForWrite}},
		"directory": {syscall.EIO, "engine", []errorfs.OpKind{errorfs.OpFileSync}},
	} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(childEnv) != "" {
				e := openFailing(t, func(err error) { fmt.Println(err); os.Exit(aborted) }, fault.cause, fault.suffix, fault.kinds...)
				_, err := e.DB.AsyncFlush()
				t.Fatalf("the flush returned %v", err)
			}
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=1m", "-test.run=^"+t.Name()+"$")
			child.Env = append(os.Environ(), childEnv+"=1")
			out, err := child.CombinedOutput()
			if child.ProcessState.ExitCode() != aborted || !strings.Contains(string(out), fault.cause.Error()) {
				t.Errorf("%v:\n%s", err, out)
			}
		})
	}
}

func TestFailedCommitDoesNotAbort(t *testing.T) {
	e := openFailing(t, func(err error) { t.Errorf("aborted: %v", err) }, syscall.ENOSPC, ".log", errorfs.OpFileWrite)
	defer func() { _ = e.Close() }() // fails like the commit
	if err := e.Fault.Write(func() error { return e.DB.LogData(nil, pebble.Sync) }); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the commit returned %v, want %v", err, ErrNoSpace)
	}
}
