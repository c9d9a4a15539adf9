package admin

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// emptyPin has no versions.
type emptyPin struct{}

func (emptyPin) DiskBytes() int64                       { return 0 }
func (emptyPin) Each(func(key, row []byte) error) error { return nil }
func (emptyPin) Close() error                           { return nil }

// droppingBackups tells its floors only with its pin.
type droppingBackups struct {
	Backups
	adminpb.Admin_BackupServer
	floors tenancy.RetainedFloors
	header *adminpb.BackupHeader
}

func (b *droppingBackups) Pin(context.Context) (router.Point, tenancy.RetainedFloors, mvcc.PinnedVersions, error) {
	return router.Point{Revision: 20, Compacted: -1}, b.floors, emptyPin{}, nil
}

func (*droppingBackups) Auth(context.Context) (*placementpb.AuthSnapshot, error) {
	return &placementpb.AuthSnapshot{}, nil
}

func (b *droppingBackups) Send(m *adminpb.BackupResponse) error {
	b.header = m.Header
	return nil
}

func TestFullBackupRecordsTheFloorsOfItsPin(t *testing.T) {
	b := &droppingBackups{floors: tenancy.RetainedFloors{0: -1, 1: 10}}
	out := &backupStream{Backups: b, stream: b, ctx: t.Context(), now: time.Now}
	if err := out.sendAfter(0); err != nil || b.header.GetCompacted() != 10 || !maps.Equal(b.header.GetFloors(), b.floors) {
		t.Errorf("the header is %v, want the floors %v: %v", b.header, b.floors, err)
	}
}
