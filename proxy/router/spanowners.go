package router

import (
	"sync"

	"github.com/hawser-kv/hawser/proxy/admission"
)

// spanOwners knows whose the latest deletions of spans through this router were. They are written out
// in order, so these include the pending ones.
type spanOwners struct {
	mu     sync.Mutex
	latest []string
	count  admission.Ledger[string]
}

// add records n deletions of a principal, and remembers the last keep.
func (s *spanOwners) add(principal string, n int64, keep int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range min(n, int64(keep)) {
		s.count.Add(principal, 1)
		if s.latest = append(s.latest, principal); len(s.latest) > keep {
			s.count.Add(s.latest[0], -1)
			s.latest = s.latest[1:]
		}
	}
}

// hasFewer reports whether a client has fewer than n of them. The server itself is no client.
func (s *spanOwners) hasFewer(principal string, n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return principal != "" && s.count.Of(principal) < int64(n)
}

// principal returns whose write it is.
func (o *write) principal() string {
	o.share.identify()
	return o.share.client.Principal
}
