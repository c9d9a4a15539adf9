package host

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/keys"
)

// sweptKey is an empty row. Releases up to 0.6.0 would drop keys without deleting it.
var sweptKey = keys.Node("swept")

// sweptMark keeps that row while the node has dropped no keys since its last complete sweep began,
// so that a start need not read the indexes.
type sweptMark struct {
	mu sync.Mutex
	// dropping counts the drops in flight. dropped says that one has ended since the pass began.
	dropping int
	dropped  bool
}

func isSwept(db pebble.Reader) bool {
	_, closer, err := db.Get(sweptKey)
	return err == nil && closer.Close() == nil
}

// beginDrop is called before versions are dropped, which syncs the WAL first.
func (m *sweptMark) beginDrop(e *engine.Engine) (end func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropping++
	// After a fault of the engine, the drop fails too.
	_ = e.Fault.Write(func() error { return e.DB.Delete(sweptKey, pebble.NoSync) })
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.dropping--
		m.dropped = true
	}
}

func (m *sweptMark) beginPass() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropped = false
}

// endPass writes the row, unless the pass may have missed a drop or an older release can open the directory.
func (m *sweptMark) endPass(e *engine.Engine) error {
	if !feature.SweepRecords.In(placementpb.Version(e.ClusterVersion())) {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropping > 0 || m.dropped {
		return nil
	}
	return e.Fault.Write(func() error { return e.DB.Set(sweptKey, nil, pebble.NoSync) })
}
