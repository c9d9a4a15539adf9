package expbackoff

import (
	"context"
	"strings"
	"sync"
	"time"
)

// PatienceTable holds the back-off for peers that are known only by their URLs. It keeps only those that have been
// slow lately. The zero value is ready for use, and it is safe for concurrent use.
type PatienceTable struct {
	// slow has a *Patience for the joined URLs of each.
	slow sync.Map
}

// Limit bounds a request on a new connection to the URLs. The dial must count its handshakes in the returned Patience.
func (t *PatienceTable) Limit(ctx context.Context, urls []string, base time.Duration) (context.Context, *Patience, context.CancelFunc) {
	key, p := strings.Join(urls, ","), new(Patience)
	if known, ok := t.slow.Load(key); ok {
		p = known.(*Patience)
	}
	ctx, cancel := p.Limit(ctx, base)
	return ctx, p, sync.OnceFunc(func() {
		if cancel(); p.Doublings() == 0 {
			return
		}
		for key, other := range t.slow.Range {
			if other.(*Patience).Doublings() == 0 {
				t.slow.CompareAndDelete(key, other)
			}
		}
		t.slow.Store(key, p)
	})
}
