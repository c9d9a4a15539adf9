package membership

import (
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Proxies is a server's copy of the list of standalone proxies. The zero value is empty. It is safe for concurrent use.
type Proxies struct {
	list atomic.Pointer[placementpb.ProxyList]
}

// List returns them as of the newest cut.
func (p *Proxies) List() placementpb.ProxyList {
	if l := p.list.Load(); l != nil {
		return *l
	}
	return nil
}

// Cut takes the next cut of the sequencer. Calls must not overlap.
func (p *Proxies) Cut(cut *placementpb.Cut) {
	if !cut.First && len(cut.Proxies) == 0 {
		return
	}
	var next placementpb.ProxyList
	if !cut.First {
		next = p.List()
	}
	for _, change := range cut.Proxies {
		next = next.With(change)
	}
	p.list.Store(&next)
}
