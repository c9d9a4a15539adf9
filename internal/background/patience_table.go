package background

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"
)

// PatienceTable holds the back-off for peers that are known only by their URLs. It keeps only those that have been
// slow lately. The zero value is ready for use, and it is safe for concurrent use.
type PatienceTable struct {
	mu   sync.Mutex
	slow map[string]*Patience
}

// Limit bounds a request on a new connection to the URLs. The dial must count its handshakes in the returned Patience.
func (t *PatienceTable) Limit(ctx context.Context, urls []string, base time.Duration) (context.Context, *Patience, context.CancelFunc) {
	key := strings.Join(urls, ",")
	p := t.get(key)
	ctx, cancel := p.Limit(ctx, base)
	return ctx, p, sync.OnceFunc(func() {
		cancel()
		if p.Doublings() > 0 {
			t.keep(key, p)
		}
	})
}

func (t *PatienceTable) get(key string) *Patience {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.slow[key]; p != nil {
		return p
	}
	return new(Patience)
}

func (t *PatienceTable) keep(key string, p *Patience) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.slow == nil {
		t.slow = make(map[string]*Patience)
	}
	maps.DeleteFunc(t.slow, func(_ string, p *Patience) bool { return p.Doublings() == 0 })
	t.slow[key] = p
}
