package host

import (
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// splitLog gathers the splits that have begun ranges here until the next line about
// them: many in one go are one line. Safe for concurrent use.
type splitLog struct {
	mu sync.Mutex
	n  int
	// first and last are right sides, and revision is what the last has resolved.
	first, last *rangepb.RangeDescriptor
	revision    int64
}

func (l *splitLog) add(d *rangepb.RangeDescriptor, resolved int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.n == 0 {
		l.first = d
	}
	l.n++
	l.last, l.revision = d, resolved
}

// LogSplits logs in one line which ranges splits have begun here since the last call.
func (h *Host) LogSplits() {
	l := &h.splits
	l.mu.Lock()
	n, first, last, revision := l.n, l.first, l.last, l.revision
	l.n = 0
	l.mu.Unlock()
	switch n {
	case 0:
	case 1:
		h.log.Info("range split", zap.Uint64("range", first.RangeId), zap.String("at", adminpb.KeyText(first.Start)),
			zap.Uint64("epoch", first.Epoch), zap.Int64("revision", revision))
	default:
		h.log.Info("ranges split", zap.Int("ranges", n),
			zap.Uint64("first-range", first.RangeId), zap.String("first-at", adminpb.KeyText(first.Start)),
			zap.Uint64("last-range", last.RangeId), zap.String("last-at", adminpb.KeyText(last.Start)), zap.Int64("revision", revision))
	}
}
