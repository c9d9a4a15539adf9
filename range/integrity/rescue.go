package integrity

import (
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/engine"
)

// rescuedKey is an empty row that is present from a rescue until the alarm is disarmed.
var rescuedKey = durable.NodeKey("rescued")

// rescue counts repairs that leave no other trace, such as a wide delete over which an earlier
// release had raised the alarm. It remembers them across restarts until the alarm is disarmed.
// A write that fails is a fault of the engine, which the node reports.
type rescue struct {
	engine *engine.Engine
	count  atomic.Int64
	// writing orders the changes of the row.
	writing sync.Mutex
}

func (r *rescue) load() {
	if _, closer, err := r.engine.DB.Get(rescuedKey); err == nil && closer.Close() == nil {
		r.count.Add(1)
	}
}

func (r *rescue) note() {
	r.writing.Lock()
	defer r.writing.Unlock()
	_ = r.engine.Fault.Write(func() error { return r.engine.DB.Set(rescuedKey, nil, pebble.Sync) })
	r.count.Add(1)
}

// disarmed says that the alarm was disarmed after so many rescues.
func (r *rescue) disarmed(count int64) {
	r.writing.Lock()
	defer r.writing.Unlock()
	if count > 0 && count == r.count.Load() {
		_ = r.engine.Fault.Write(func() error { return r.engine.DB.Delete(rescuedKey, pebble.Sync) })
	}
}
