package integrity

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// mismatchLogInterval separates two lines about one kind of derived state.
const mismatchLogInterval = 10 * time.Second

// Mismatches counts and logs where derived state differed from the versions.
type Mismatches struct {
	log    *zap.Logger
	limit  logging.Limiter
	rescue *rescue

	mu struct {
		sync.Mutex
		counts map[mvcc.MismatchKind]uint64
		// now is nil until the node's tasks start.
		now func() time.Time
	}
}

// Note is mvcc.Host.OnMismatch.
func (m *Mismatches) Note(x mvcc.Mismatch) {
	if suppressed, ok := m.limit.AllowCounted(string(x.Kind), m.add(x.Kind)); ok {
		m.log.Warn("derived state differs from the versions; rebuilding it", zap.String("kind", string(x.Kind)),
			zap.String("start", adminpb.KeyText(x.Start)), zap.String("end", adminpb.KeyText(x.End)),
			zap.String("detail", x.Detail), zap.Int("suppressed", suppressed))
	}
	if x.Kind == mvcc.MismatchDeletion && x.Inherited {
		m.rescue.note()
	}
}

func (m *Mismatches) add(kind mvcc.MismatchKind) (now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.counts == nil {
		m.mu.counts = map[mvcc.MismatchKind]uint64{}
	}
	if m.mu.counts[kind]++; m.mu.now != nil {
		now = m.mu.now()
	}
	return now
}

func (m *Mismatches) setClock(now func() time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.now = now
}

// Count returns the mismatches of a kind since the start.
func (m *Mismatches) Count(kind mvcc.MismatchKind) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.counts[kind]
}
