package remote

import (
	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// feedFilter has the keys whose events a feed carries. With version 0, those are all.
type feedFilter struct {
	version uint64
	spans   spans.Tree[struct{}]
}

// update takes the filter of a subscription, which may be nil.
func (f *feedFilter) update(m *rangepb.FeedFilter) {
	if m.GetBase() == 0 || m.GetBase() != f.version {
		*f = feedFilter{}
	}
	if m.GetBase() != f.version {
		return // The spans that it adds to are unknown, as after the end of a feed.
	}
	f.version = m.GetVersion()
	for _, s := range m.GetSpans() {
		f.spans.Set(s.GetStart(), s.GetEnd(), 0, struct{}{})
	}
}

// apply returns those of some packed events that the feed carries.
func (f *feedFilter) apply(events []byte) []byte {
	if f.version == 0 {
		return events
	}
	return rangewire.SelectEvents(events, func(key []byte) (wanted bool) {
		f.spans.Stab(key, func(struct{}) { wanted = true })
		return wanted
	})
}
