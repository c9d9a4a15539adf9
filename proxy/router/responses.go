package router

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/proxy/admission"
)

// MinResponseBytes is the least limit of Responses: a few responses to requests of the usual size.
const MinResponseBytes = 16 << 20

// Responses bounds what the large responses of a node hold together, from the reading of their rows until
// the last byte has been given to the network. A response is in memory if it can be (share.go), else on
// disk (sink.go), and is refused if neither can hold it.
//
// A response that finds no room gives up what it holds and waits for its turn (roomwait.go), so no
// two of them wait for each other; the memory that it needs then is reserved for it in one
// piece, twice as much at each try, up to the limit. Turns come in the order of the
// roomQueue, which nobody overtakes unless the reserve serves it. Each client has a
// bounded part (clientshare.go). Safe for concurrent use.
type Responses struct {
	// Identify returns the client of a call. At first all responses are the server's own.
	// Set it, like the next two, before the first call.
	Identify func(context.Context) admission.Holder
	// CreateFile returns a scratch file that counts for a principal. Without it, no response spills to disk.
	CreateFile func(principal string) (ScratchFile, error)
	// Sending is told of each large response that goes to the network, with its call's context.
	Sending func(context.Context, *Share)

	limit int64
	// reserve comes on top of the limit, for responses of at most half its size.
	reserve int64
	// headroom is the function of SetHeadroom, or nil.
	headroom func(bytes int64) bool
	// attached has the shares of responses that are on their way to the network, by
	// message.
	attached  sync.Map
	nAttached atomic.Int64
	// waits counts the responses that found no room.
	waits atomic.Uint64
	mu    struct {
		sync.Mutex
		held int64
		// pooled is the part of held that comes from the limit, and reserved that from the reserve,
		// by account. The rest is headroom. reservedBy is reserved by connection.
		pooled, reserved admission.Ledger[account]
		reservedBy       admission.Ledger[admission.Holder]
		// released counts the bytes that were ever given back.
		released int64
		queue    roomQueue
	}
}

// NewResponses returns a bound of limit bytes of memory, at least MinResponseBytes.
func NewResponses(limit int64) *Responses {
	return &Responses{
		limit:    max(limit, MinResponseBytes),
		Identify: func(context.Context) admission.Holder { return admission.Holder{} },
		Sending:  func(context.Context, *Share) {},
	}
}

// NewResponsesWithReserve is NewResponses with an eighth more for modest responses, so that they
// do not wait behind huge ones.
func NewResponsesWithReserve(limit int64) *Responses {
	r := NewResponses(limit)
	r.reserve = r.limit / 8
	return r
}

// SetHeadroom lets one list at a time exceed the limit, for as long as has reports that the process can take
// so many more bytes. has may block for a garbage collection. Call it before the first request.
func (r *Responses) SetHeadroom(has func(bytes int64) bool) { r.headroom = has }

// Held returns the bytes held now, and the sum of all that were given back before.
func (r *Responses) Held() (held, released int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.held, r.mu.released
}

// Limit returns the bound in bytes.
func (r *Responses) Limit() int64 { return r.limit }

// reservation is the memory that one response has got.
type reservation struct {
	of *Responses
	// call tells who the client is. Only a large response asks, and then forgets the call.
	call   context.Context
	client admission.Holder
	// oversize: it is a tenant's, and can be served only with more than a tenant's part of the limit.
	oversize bool
	// room is what the response may use without asking.
	room int64

	// Under Responses.mu: what it was given, in all, from the limit and from the
	// reserve; and whether it is given nothing any more.
	held, pooled, reserved int64
	released               bool
	// arrival is its place in the roomQueue, also for later tries.
	arrival uint64
}

// take gives a reservation n more bytes unless others have or wait for them, or its client has its part.
func (r *Responses) take(s *reservation, n int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch all := s.reserved + n; {
	case s.released:
		return false
	case r.fitsLimitLocked(s, all) && r.withinPartLocked(s, all) && r.mu.queue.passes(s, n, r.withinPartLocked):
		r.countLocked(s, all, -s.reserved)
	case r.fitsReserveLocked(s, n):
		r.countLocked(s, 0, n)
	default:
		return false
	}
	return true
}

// giveUpLocked takes back what a reservation holds.
func (r *Responses) giveUpLocked(s *reservation) {
	if s.held > 0 {
		r.mu.released += s.held
		r.countLocked(s, -s.pooled, -s.reserved)
		r.mu.held, s.held = r.mu.held-s.held, 0 // the headroom
	}
}

// unlock gives memory to those whose turn it is now, and unlocks. It then wakes them and the others.
func (r *Responses) unlock(others ...*roomWait) {
	turns := r.turnsLocked()
	r.mu.Unlock()
	for _, w := range append(turns, others...) {
		w.turn()
	}
}

// turnsLocked gives room to those whose turn it is, then to those that the reserve can serve, and returns them.
func (r *Responses) turnsLocked() []*roomWait {
	turns := r.turnsAtLimitLocked()
	for !r.mu.queue.empty() {
		w := r.mu.queue.firstModest(r.fitsReserveLocked)
		if w == nil {
			break
		}
		if r.mu.queue.remove(w); !w.share.released {
			r.countLocked(w.share, 0, w.need)
			w.share.room = w.need
		}
		turns = append(append(turns, w), r.turnsAtLimitLocked()...) // it may have been the head
	}
	return turns
}

func (r *Responses) turnsAtLimitLocked() (turns []*roomWait) {
	for !r.mu.queue.empty() {
		w := r.mu.queue.head(r.withinPartLocked)
		switch {
		case w == nil:
			return turns
		case w.share.released:
			r.mu.queue.remove(w)
		case !r.fitsLimitLocked(w.share, w.need):
			return turns
		default:
			r.countLocked(w.share, w.need, 0)
			w.share.room = w.need
			r.mu.queue.serve(w)
		}
		turns = append(turns, w)
	}
	return turns
}
