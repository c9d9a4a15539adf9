package integrity

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
)

func TestRescueIsRememberedUntilTheAlarmIsDisarmed(t *testing.T) {
	e, err := engine.Open(engine.Standalone(engine.Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 1, 1 }}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	core, logs := observer.New(zap.WarnLevel)
	m := NewMonitor(e, zap.New(core), time.Now)
	expect := func(when string, want int64) {
		t.Helper()
		if got := NewMonitor(e, zap.NewNop(), time.Now).rescue.count.Load(); got != want {
			t.Errorf("a restart %s finds %d rescues", when, got)
		}
	}
	m.Mismatches.Note(mvcc.Mismatch{Kind: mvcc.MismatchDeletion})
	expect("after a mismatch of this release", 0)
	for range 2 {
		m.Mismatches.Note(mvcc.Mismatch{Kind: mvcc.MismatchDeletion, Inherited: true})
	}
	m.rescue.disarmed(1)
	expect("before the alarm is disarmed for all", 1)
	m.rescue.disarmed(2)
	expect("afterwards", 0)
	m.cfg = &Config{Ranges: &host.Host{Damaged: &host.DamagedRanges{}}}
	m.Erased()
	expect("after the last corrupt replica was erased", 1)
	if n, lines := m.Mismatches.Count(mvcc.MismatchDeletion), logs.FilterMessageSnippet("derived state differs").Len(); n != 3 || lines != 1 {
		t.Errorf("%d mismatches in %d lines", n, lines)
	}
}
