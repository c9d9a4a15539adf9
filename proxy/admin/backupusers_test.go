package admin

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// advancingBackups gains a revision with each attempt, and records the revisions of the headers.
type advancingBackups struct {
	Backups
	adminpb.Admin_BackupServer
	revision, granted int64
	sent              []int64
}

func (b *advancingBackups) Changes(_ context.Context, _ int64, begin func(router.Point, tenancy.RetainedFloors) error, _ func(*mvcc.Event) error) error {
	b.revision++
	return begin(router.Point{Revision: b.revision}, nil)
}

func (b *advancingBackups) Auth(context.Context) (*placementpb.AuthSnapshot, error) {
	return &placementpb.AuthSnapshot{Users: []*placementpb.AuthUser{{Since: b.granted}}}, nil
}

func (b *advancingBackups) Send(m *adminpb.BackupResponse) error {
	b.sent = append(b.sent, m.Header.Revision)
	return nil
}

func TestBackupRestartsForNewerGrants(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for granted, want := range map[int64]int64{1: 1, 3: 3, 99: 1 + backupRestarts} {
			b := &advancingBackups{granted: granted}
			out := &backupStream{Backups: b, stream: b, ctx: t.Context(), now: time.Now}
			if err := out.sendAfter(1); err != nil || !slices.Equal(b.sent, []int64{want}) {
				t.Errorf("a grant at %d gives headers at %v, want %d: %v", granted, b.sent, want, err)
			}
		}
	})
}
