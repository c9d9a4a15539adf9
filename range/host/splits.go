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
	mu          sync.Mutex
	n           int
	first, last begunRange
}

// begunRange is the right side of a split.
type begunRange struct {
	id, epoch uint64
	at        []byte
	resolved  int64
}

func (l *splitLog) add(d *rangepb.RangeDescriptor, resolved int64) {
	r := begunRange{id: d.RangeId, epoch: d.Epoch, at: d.Start, resolved: resolved}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.n == 0 {
		l.first = r
	}
	l.n++
	l.last = r
}

// LogSplits logs in one line which ranges splits have begun here since the last call.
func (h *Host) LogSplits() {
	l := &h.splits
	l.mu.Lock()
	n, first, last := l.n, l.first, l.last
	l.n, l.first, l.last = 0, begunRange{}, begunRange{}
	l.mu.Unlock()
	switch n {
	case 0:
	case 1:
		h.log.Info("range split", zap.Uint64("range", first.id), zap.String("at", adminpb.KeyText(first.at)),
			zap.Uint64("epoch", first.epoch), zap.Int64("revision", first.resolved))
	default:
		h.log.Info("ranges split", zap.Int("ranges", n),
			zap.Uint64("first-range", first.id), zap.String("first-at", adminpb.KeyText(first.at)),
			zap.Uint64("last-range", last.id), zap.String("last-at", adminpb.KeyText(last.at)), zap.Int64("revision", last.resolved))
	}
}
