package router

import (
	"context"

	"github.com/hawser-kv/hawser/internal/fairshare"
)

// A client that does not read keeps the memory of its responses. These rules leave some to the others.

// partWeight is how many times the free memory a principal may hold: three quarters of the limit if it is
// alone. A tenant has weight 1, and so half.
const partWeight = 3

// belongsTo names the call that a response answers. Only a large one asks who its client is.
func (s *Share) belongsTo(call context.Context) {
	if !s.identified {
		s.call = call
	}
}

// identify comes before a share first holds anything. It forgets the call, which would lead from the
// cleanup of the encoded buffers back to them.
func (s *Share) identify() {
	if !s.identified {
		s.client, s.identified, s.call = s.of.clientOf(s.call), true, nil
	}
}

// clientOf accepts a nil call, which is the server's own.
func (r *Responses) clientOf(call context.Context) fairshare.Client {
	if call == nil || r.Identify == nil {
		return fairshare.Client{}
	}
	return r.Identify(call)
}

// ceiling returns the most that one response gets of the limit.
func (s *Share) ceiling() int64 {
	if s.client.Tenant {
		return s.of.limit / 2
	}
	return s.of.limit
}

// withinPart reports whether a share's principal may hold so much while so much is free.
func (s *Share) withinPart(held, free int64) bool {
	if s.client.Tenant {
		return held <= free
	}
	return s.client.Principal == "" || held <= partWeight*free
}

// withinPartLocked reports whether a share's principal may have n more bytes of the limit. Its only
// response always may, so every response is served once the principal's earlier ones are read.
func (r *Responses) withinPartLocked(s *Share, n int64) bool {
	held := r.mu.pooled.Of(s.client.Principal)
	return held == s.pooled || s.withinPart(held+n, r.limit-r.mu.pooled.Total()-n)
}

// fitsReserveLocked reports whether a share may have n more bytes of the reserve. A connection holds at most
// half of what the others leave, so there is room for its principal's other connections.
func (r *Responses) fitsReserveLocked(s *Share, n int64) bool {
	size, free := s.held+n, r.reserve-r.mu.reserved.Total()-n
	held, onConnection := r.mu.reserved.Of(s.client.Principal), r.mu.reservedBy.Of(s.client)
	switch {
	case size > r.reserve/2 || free < 0:
		return false
	case s.client.Principal == "" || held == s.reserved:
		return true
	}
	return s.withinPart(held+n, free) && (onConnection == s.reserved || onConnection+n <= free)
}

// countLocked changes what a share holds of the limit and of the reserve.
func (r *Responses) countLocked(s *Share, pooled, reserved int64) {
	r.mu.pooled.Add(s.client.Principal, pooled)
	r.mu.reserved.Add(s.client.Principal, reserved)
	r.mu.reservedBy.Add(s.client, reserved)
	s.pooled, s.reserved = s.pooled+pooled, s.reserved+reserved
	r.mu.held, s.held = r.mu.held+pooled+reserved, s.held+pooled+reserved
}
