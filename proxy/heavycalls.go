package proxy

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/codec/kvcodec"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// heavyKind is a kind of call that cannot be done in slices, and that delays everybody while it runs.
type heavyKind int

const (
	largeWrite heavyKind = iota
	leaseList
	compaction
	eventBurst

	heavyKinds
)

const (
	// largeWriteBytes is the size from which a write is a heavy call.
	largeWriteBytes = 256 << 10
	// The responses that a watch stream has ready are a heavy call if they are so many, with so many events.
	burstResponses, burstEvents = 16, 512
	// A heavy call is followed by a rest of restFactor times its duration.
	restFactor = 7
	// longestTurn bounds a call's turn and its rest together. The call may be waiting for an unavailable range.
	longestTurn = 250 * time.Millisecond
	// sharedFor is how long a server counts as shared after two tenants have used it.
	sharedFor = 2 * time.Second
)

// heavyCalls spaces out each tenant's heavy calls of a kind while other tenants use the server. Fair admission
// does not suffice: a neighbour that is next in line would still always find one running. The zero value
// is ready for use.
type heavyCalls struct {
	turns [heavyKinds]tenantTurns
	// last is the tenant of the latest call, and alternated when that last changed from one to another.
	last       atomic.Uint64
	alternated atomic.Pointer[time.Time]
}

// shared notes any call of a tenant, and reports whether its heavy calls must take turns. 0 is no tenant.
func (h *heavyCalls) shared(tenant uint64) bool {
	if tenant == 0 {
		return false
	}
	if before := h.last.Swap(tenant); before != tenant && before != 0 {
		now := time.Now()
		h.alternated.Store(&now)
		return true
	}
	at := h.alternated.Load()
	return at != nil && time.Since(*at) < sharedFor
}

// enter waits for a tenant's turn if the server is shared. reserve, unless nil, counts the call's memory meanwhile. The
// caller calls leave when the work is done.
func (h *heavyCalls) enter(ctx context.Context, tenant uint64, kind heavyKind, reserve func() (release func(), _ error)) (leave func(), _ error) {
	if !h.shared(tenant) {
		return func() {}, nil
	}
	if reserve != nil {
		release, err := reserve()
		if err != nil {
			return nil, err
		}
		defer release()
	}
	end, err := h.turns[kind].take(ctx, tenant)
	if err != nil {
		return nil, err
	}
	began, timer := time.Now(), time.AfterFunc(longestTurn, end)
	return func() {
		if took := time.Since(began); timer.Stop() {
			timer.Reset(min(restFactor*took, longestTurn-took))
		}
	}, nil
}

func isLargeWrite(req *mvcc.Request) bool {
	if req.Txn != nil {
		return !req.IsReadOnly() && kvcodec.Size(req.Txn) >= largeWriteBytes
	}
	return len(req.Put.GetKey())+len(req.Put.GetValue()) >= largeWriteBytes
}

// nextBurst returns how many of a stream's responses are sent together, and whether that is a heavy call.
func nextBurst(responses []*watch.Response) (n int, heavy bool) {
	events := 0
	for i, r := range responses {
		if events += r.NumEvents(); events >= burstEvents && i+1 >= burstResponses {
			return i + 1, true
		}
	}
	return len(responses), false
}
