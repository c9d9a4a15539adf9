package router

// A client that does not read keeps the memory of its responses. These rules leave some to the others.

// assuredBytes of the reserve are there for each account in a cluster with tenants, even if others have
// filled it. That is what four calls may hold without being counted at all.
const assuredBytes = 4 * smallResponseBytes

// account is a principal's watch events, or its other responses. Neither kind waits behind the other.
type account struct {
	principal string
	events    bool
	// forDisk is set only in the roomQueue.
	forDisk bool
}

func (s *reservation) account() account {
	return account{principal: s.client.Principal, events: s.client.Events}
}

// identify comes before a share first holds anything. It forgets the call, which would lead from the
// cleanup of the encoded buffers back to them.
func (s *reservation) identify() {
	if s.call != nil {
		s.client, s.call = s.of.Identify(s.call), nil
	}
}

// ceiling returns the most that one response gets of the limit.
func (s *reservation) ceiling() int64 {
	if s.client.Tenant && !s.oversize {
		return s.of.limit / 8 * 3
	}
	return s.of.limit
}

// pooledByLocked returns what both accounts of a principal hold of the limit.
func (r *Responses) pooledByLocked(principal string) int64 {
	return r.mu.pooled.Of(account{principal: principal}) + r.mu.pooled.Of(account{principal: principal, events: true})
}

// withinPartLocked reports whether a share's principal may have n more bytes of the limit. Its only
// response always may, so every response is served once the principal's earlier ones are read.
func (r *Responses) withinPartLocked(s *reservation, n int64) bool {
	held, both := r.mu.pooled.Of(s.account()), r.pooledByLocked(s.client.Principal)
	free := r.limit - r.mu.pooled.Total() - n
	switch c := s.client; {
	case both == s.pooled:
		return true
	case c.Tenant && held == s.pooled:
		return both+n <= r.limit/2
	case c.Tenant: // alone, three eighths for an account and half for both
		return held+n <= free/5*3 && both+n <= free
	case c.AmongTenants || c.Events: // alone, three quarters
		return held == s.pooled || held+n <= 3*free
	}
	return true // a request can fail if it waits, and the reserve is there for other clients
}

// fitsLimitLocked reports whether the others leave a share n more bytes of the limit. Tenants do not fill it
// between them: a response leaves as much as it takes, or as others hold, or an eighth.
func (r *Responses) fitsLimitLocked(s *reservation, n int64) bool {
	var leave int64
	if s.client.Tenant {
		leave = min(s.pooled+n, r.mu.pooled.Total()-s.pooled, r.limit/8)
	}
	return r.mu.pooled.Total()+n+leave <= r.limit
}

// fitsReserveLocked reports whether a share may have n more bytes of the reserve. A connection holds at most
// half of what the others leave, so there is room for its principal's other connections.
func (r *Responses) fitsReserveLocked(s *reservation, n int64) bool {
	free := r.reserve - r.mu.reserved.Total() - n
	held, onConnection := r.mu.reserved.Of(s.account()), r.mu.reservedBy.Of(s.client)
	switch c, only := s.client, held == s.reserved; {
	case s.held+n > r.reserve/2:
		return false
	case c.AmongTenants && held+n <= assuredBytes:
		return true
	case c.Tenant:
		return held+n <= free/2 || only && held+n <= free
	case c.Principal == "" || only:
		return free >= 0
	}
	return held+n <= 3*free && (onConnection == s.reserved || onConnection+n <= free)
}

// Obstructs reports whether the share is that of a tenant, and the next to be served waits for memory
// although its principal holds less and asks for no more than its part. oversize: the share also exceeds a tenant's part.
func (s *reservation) Obstructs() (obstructs, oversize bool) {
	r := s.of
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.pooled == 0 || !s.client.Tenant {
		return false, false
	}
	w := r.mu.queue.head(r.withinPartLocked)
	obstructs = w != nil && !w.share.oversize && r.pooledByLocked(w.share.client.Principal) < r.pooledByLocked(s.client.Principal)
	return obstructs, obstructs && s.oversize
}

// countLocked changes what a share holds of the limit and of the reserve.
func (r *Responses) countLocked(s *reservation, pooled, reserved int64) {
	r.mu.pooled.Add(s.account(), pooled)
	r.mu.reserved.Add(s.account(), reserved)
	r.mu.reservedBy.Add(s.client, reserved)
	s.pooled, s.reserved = s.pooled+pooled, s.reserved+reserved
	r.mu.held, s.held = r.mu.held+pooled+reserved, s.held+pooled+reserved
}
