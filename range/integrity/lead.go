package integrity

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// maxLeads is well above the number of ranges that are scrubbed on a node at one time.
	maxLeads = 32
	// leadLifetime is how long after a part the next one counts as its continuation.
	leadLifetime = 5 * time.Minute
)

// leads remembers how far the check of derived state has run past the end of the last parts. With
// large values one of the store's steps covers many parts, which need not repeat it.
type leads struct {
	mu  sync.Mutex
	all []lead
}

type lead struct {
	rangeID uint64
	checked rangepb.Span
	at      time.Time
}

// put notes that the keys from the end of a part up to next are checked.
func (l *leads) put(p rangepb.Piece, next []byte, now time.Time) {
	if len(p.End) == 0 || bytes.Equal(p.End, next) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all = append(l.all, lead{p.RangeID, rangepb.Span{Start: p.End, End: next}, now}); len(l.all) > maxLeads {
		l.all = slices.Delete(l.all, 0, 1)
	}
}

// take returns the checked keys with which a part begins, if it continues the last.
func (l *leads) take(p rangepb.Piece, now time.Time) (checked rangepb.Span, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.all, func(x lead) bool { return x.rangeID == p.RangeID })
	if i < 0 {
		return checked, false
	}
	x := l.all[i]
	l.all = slices.Delete(l.all, i, i+1)
	return x.checked, bytes.Equal(x.checked.Start, p.Start) && now.Sub(x.at) < leadLifetime
}
