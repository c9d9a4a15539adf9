package integrity

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

func TestSuspicionIsRememberedOnlyIfStored(t *testing.T) {
	for _, diskFails := range []bool{false, true} {
		e, err := engine.Open(engine.Standalone(engine.Config{
			FS: vfs.NewMem(), Dir: "data", ClusterVersion: uint32(placementpb.MaxVersion),
			NewIDs: func() (clusterID, nodeID uint64) { return 1, 1 },
		}))
		if err != nil {
			t.Fatal(err)
		}
		if diskFails {
			e.Fault.Set(errors.New("the disk has failed"))
		}
		index := &NewMonitor(e, zap.NewNop(), time.Now).Index
		if index.Suspect(); index.suspected.Load() == diskFails {
			t.Errorf("disk fails: %v, but remembered: %v", diskFails, diskFails)
		}
		if err := e.Close(); err != nil && !diskFails {
			t.Error(err)
		}
	}
}
