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
	now    func() time.Time

	mu struct {
		sync.Mutex
		counts map[mvcc.MismatchKind]uint64
	}
}

// Note is mvcc.Host.OnMismatch.
func (m *Mismatches) Note(x mvcc.Mismatch) {
	m.add(x.Kind)
	if suppressed, ok := m.limit.AllowCounted(string(x.Kind), m.now()); ok {
		m.log.Warn("derived state differs from the versions; rebuilding it", zap.String("kind", string(x.Kind)),
			zap.String("start", adminpb.KeyText(x.Start)), zap.String("end", adminpb.KeyText(x.End)),
			zap.String("detail", x.Detail), zap.Int("suppressed", suppressed))
	}
	if x.Kind == mvcc.MismatchDeletion && x.Inherited {
		m.rescue.note()
	}
}

func (m *Mismatches) add(kind mvcc.MismatchKind) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.counts[kind]++
}

// Count returns the mismatches of a kind since the start.
func (m *Mismatches) Count(kind mvcc.MismatchKind) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.counts[kind]
}
