package schedule

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestHoldReleasesWhatIsCoveredOrOverdue(t *testing.T) {
	policy := placementpb.BackupPolicy{URL: "/a", Hold: time.Minute}
	var progress ScheduleProgress
	var released int64
	pressed := false
	h := &Hold{
		Progress: &progress, Policy: func() placementpb.BackupPolicy { return policy }, Pressed: func() bool { return pressed },
		Release: func(revision int64) { released = revision }, Interval: time.Second, Logger: zap.NewNop(),
	}
	after := func(seconds int, want int64, why string) {
		t.Helper()
		for range seconds {
			h.Tick()
		}
		if released != want {
			t.Fatalf("%s: released %d, want %d", why, released, want)
		}
	}
	backedUp := func(url string, revision int64) {
		progress.Cut(&placementpb.Cut{Backup: &placementpb.BackupState{Url: url, Revision: revision}})
	}

	backedUp("/a", 10)
	h.Request(10)
	after(0, 10, "a covered compaction")
	h.Request(20)
	h.Request(30)
	after(5, 10, "compactions beyond the backup")
	backedUp("/a", 25)
	after(1, 20, "a newer compaction must not hold back a covered one")
	backedUp("/other", 99)
	h.Request(40)
	after(53, 20, "a backup at another location")
	after(1, 30, "the bound of the older compaction")
	after(6, 40, "the bound of the newer compaction")

	h.Request(50)
	pressed = true
	after(2, 40, "a physical compaction")
	after(1, 50, "the bound of a physical compaction")

	pressed = false
	for revision := range int64(1_000_000) {
		h.Request(100 + revision)
	}
	if len(h.held) > maxHeld {
		t.Errorf("%d compactions are remembered", len(h.held))
	}
	policy.URL = ""
	after(1, 1_000_099, "backups are off")
}
