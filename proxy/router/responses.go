package router

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proxy/internal/fairshare"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
)

// Bounds of responses.
const (
	// smallResponseBytes of a response are not counted: so the small ones, which are
	// nearly all, cost nothing here.
	smallResponseBytes = 64 << 10
	// rowBytes is what a row takes beside key and value: its struct, and its place
	// in the list.
	rowBytes = 192
	// maxMessageBytes is the largest message that gRPC sends (etcd/X7).
	maxMessageBytes = math.MaxInt32
	// MinResponseBytes is the least limit of Responses: a few responses to requests
	// of the usual size.
	MinResponseBytes = 16 << 20
	// SharedValueBytes is the size from which the value in a list is sent from where it was read.
	SharedValueBytes = 1 << 10
)

// ResponseTooLargeError refuses a response that gRPC could not send, or that is
// larger than all together may be. It comes before the response is complete.
type ResponseTooLargeError struct {
	// Bytes were counted when the reading stopped, and are more than Max.
	Bytes, Max int64
}

func (e *ResponseTooLargeError) Error() string {
	return fmt.Sprintf("router: response of more than %d bytes, at most %d are sent", e.Bytes, e.Max)
}

// errWaitedForRoom ends a request that has waited too long for them.
var errWaitedForRoom = fmt.Errorf("%w (%w)", ErrTooManyRequests, ErrNoRoom)

// Responses bounds the memory that the large responses of a node hold together, from
// the reading of their rows until the last byte has been given to the network.
//
// A response that finds no room gives up what it holds and waits for its turn, so no
// two of them wait for each other; what it needs then is reserved for it in one
// piece, twice as much at each try, up to the limit. Turns come in the order of the
// roomQueue, which nobody overtakes unless the reserve serves it. Each client has a
// bounded part (clientshare.go). Safe for concurrent use; it never blocks.
type Responses struct {
	// Identify returns the client of a call. Set it before the first call. Without it, all
	// responses are the server's own.
	Identify func(context.Context) fairshare.Client
	// CreateFile returns a scratch file that counts for a principal. Set it before the first call.
	// Without it, no response spills to disk.
	CreateFile func(principal string) (ScratchFile, error)

	limit int64
	// reserve comes on top of the limit, for responses of at most half its size.
	reserve int64
	// headroom is the function of SetHeadroom, or nil.
	headroom func(bytes int64) bool
	// attached has the shares of responses that are on their way to the network, by
	// message.
	attached  sync.Map
	nAttached atomic.Int64
	// sending is the function of OnSending, and waits counts the responses that found no room.
	sending atomic.Pointer[func(context.Context, *Share)]
	waits   atomic.Uint64
	scratch scratchQueue
	mu      struct {
		sync.Mutex
		held int64
		// pooled is the part of held that comes from the limit, and reserved that from the reserve,
		// by account. The rest is headroom. reservedBy is reserved by connection.
		pooled, reserved fairshare.Ledger[account]
		reservedBy       fairshare.Ledger[fairshare.Client]
		// released counts the bytes that were ever given back.
		released int64
		queue    roomQueue
	}
}

// NewResponses returns a bound of limit bytes of memory, at least MinResponseBytes.
func NewResponses(limit int64) *Responses { return &Responses{limit: max(limit, MinResponseBytes)} }

// NewResponsesWithReserve is NewResponses with an eighth more for modest responses, so that they
// do not wait behind huge ones.
func NewResponsesWithReserve(limit int64) *Responses {
	r := NewResponses(limit)
	r.reserve = r.limit / 8
	return r
}

// Held returns the bytes held now, and the sum of all that were given back before.
func (r *Responses) Held() (held, released int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.held, r.mu.released
}

// WaitAtMost is Wait with a time limit, after which the error is ErrTooManyRequests.
func (r *Responses) WaitAtMost(ctx context.Context, patience time.Duration, s *Share, n int64) error {
	waiting, cancel := context.WithTimeoutCause(ctx, patience, errWaitedForRoom)
	defer cancel()
	err := r.Wait(waiting, s, n)
	if err != nil && waiting.Err() != nil {
		return context.Cause(waiting)
	}
	return err
}

// Limit returns the bound in bytes.
func (r *Responses) Limit() int64 { return r.limit }

// take gives a share n more bytes unless others have or wait for them, or its client has its part.
func (r *Responses) take(s *Share, n int64) bool {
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

// giveUp takes back what a share holds, for good or until it is given some again,
// and lets those have their turn that have room now. w, unless nil, joins them in the same step.
func (r *Responses) giveUp(s *Share, forGood bool, w *roomWait) {
	if forGood && s.file.Load() != nil {
		defer r.scratch.released()
	}
	s.closeFile()
	r.mu.Lock()
	if s.held > 0 {
		r.mu.released += s.held
		r.countLocked(s, -s.pooled, -s.reserved)
		r.mu.held, s.held = r.mu.held-s.held, 0 // the headroom
	}
	s.released = s.released || forGood
	stop := s.stop
	if forGood {
		s.stop = nil // it would keep the stream, with all that waits there to be sent
	}
	if w != nil {
		r.mu.queue.push(w)
	}
	turns := r.turnsLocked()
	r.mu.Unlock()
	if forGood && stop != nil {
		stop()
	}
	for _, w := range turns {
		w.f()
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

// whenRoom has a share give up what it holds and calls f, perhaps at once, when it
// was given what it needs for another try. cancel takes it out of the queue.
func (r *Responses) whenRoom(s *Share, f func()) (cancel func()) {
	w := &roomWait{share: s, need: max(s.need, smallResponseBytes), f: f}
	w.modest = w.need <= r.reserve/2
	s.again()
	s.room = 0
	r.waits.Add(1)
	r.giveUp(s, false, w)
	return func() {
		r.mu.Lock()
		r.mu.queue.remove(w)
		turns := r.turnsLocked()
		r.mu.Unlock()
		for _, t := range turns {
			t.f()
		}
	}
}

// Wait has a share hold n bytes more of a response that is there already and is to
// be encoded. It waits for them until ctx ends. *ResponseTooLargeError.
func (r *Responses) Wait(ctx context.Context, s *Share, n int64) error {
	return r.Try(ctx, s, func() error { return s.HoldEncoded(n) })
}

// Try calls fn, which makes a response that s holds. When there is no room for it fn
// returns that error of s and keeps nothing of what it has made; it is called again,
// from the beginning, when s was given room. Try waits for that until ctx ends.
func (r *Responses) Try(ctx context.Context, s *Share, fn func() error) error {
	s.belongsTo(ctx)
	for {
		err := fn()
		if !errors.Is(err, ErrNoRoom) {
			return err
		}
		if s.scratch.busy {
			if err := s.awaitScratch(ctx); err != nil {
				return err
			}
			continue
		}
		turn := make(chan struct{})
		cancel := r.whenRoom(s, func() { close(turn) })
		select {
		case <-turn:
		case <-ctx.Done():
			cancel()
			return ctx.Err()
		}
	}
}

// Attach leaves the share of a response, if it is large, for who encodes the
// message (Attached).
func (r *Responses) Attach(message any, s *Share) {
	if s.Large() {
		// The encoded buffers have a cleanup that holds the share. If that led back to them, through the
		// call's context and its connection, they would never be collected.
		r.mu.Lock()
		s.pacer = nil
		r.mu.Unlock()
		r.attached.Store(message, s)
		r.nAttached.Add(1)
	}
}

// Attached returns the share of a message, nil if it is small. From then on it is
// the caller's, who releases it.
func (r *Responses) Attached(message any) *Share {
	if r.nAttached.Load() == 0 {
		return nil
	}
	s, ok := r.attached.LoadAndDelete(message)
	if !ok {
		return nil
	}
	r.nAttached.Add(-1)
	return s.(*Share)
}

// Share is what one response holds. It is a mvcc.Holder for one evaluation at a
// time.
type Share struct {
	of *Responses
	// Of the evaluation: used bytes are what the response counts, wire of them, at
	// least, are sent, and room is what it may use. need is what another try needs.
	used, wire, room, need int64
	// Under Responses.mu: what the share was given, in all, from the limit and from the
	// reserve; and whether it is given nothing any more.
	held, pooled, reserved int64
	released               bool
	// client is valid once identified is set. Until then, call tells who it is.
	identified bool
	client     fairshare.Client
	call       context.Context
	// oversize: it is a tenant's, and can be served only with more than a tenant's part of the limit.
	oversize bool
	// arrival is its place in the roomQueue, also for later tries.
	arrival uint64
	// pacer may be nil.
	pacer Pacer
	// list: the response is that of a Range call.
	list bool
	// mayExceed: it is a list under WithLargeList. page: see mvcc.IsPage.
	mayExceed, page bool
	// spills: evaluations write their rows to file. restarts: the next one needs no wait for memory.
	// waited: the request has used up its time for such waits.
	spills, restarts, waited bool
	// translator is nil unless the response may spill.
	translator translator
	file       atomic.Pointer[sharedFile]
	scratch    scratchState
	// source is nil unless the response can be replayed. replays: a replay takes the place of its file.
	source  *spill.Source
	replays bool
	// encoding is the part of used that only the encoder allocates.
	encoding int64
	// stop ends ReleaseAfter.
	stop func() bool
}

// NewShare returns the share of a response that holds nothing yet.
func (r *Responses) NewShare() *Share { return &Share{of: r, room: smallResponseBytes} }

// Hold counts a row twice, for it is there as what was read and as what is sent,
// except for a value that both share.
// *ResponseTooLargeError, or an error that has the request wait for room.
func (s *Share) Hold(kv *mvccpb.KeyValue) error {
	if s == nil {
		return nil
	}
	n := int64(len(kv.Key) + len(kv.Value))
	encoding := n
	if s.list && len(kv.Value) >= SharedValueBytes {
		encoding = int64(len(kv.Key)) + rowBytes
	}
	s.encoding += encoding
	return s.holdBytes(n, n+rowBytes+encoding)
}

// HoldEncoded counts n bytes that are there as they are sent. Errors are those of
// Hold.
func (s *Share) HoldEncoded(n int64) error { return s.holdBytes(n, n) }

// holdBytes counts n bytes that are sent and take memory. A response that can spill gets no room beyond its ceiling.
func (s *Share) holdBytes(n, memory int64) error {
	s.wire += n
	s.used += memory
	switch {
	case s.wire > maxMessageBytes:
		return &ResponseTooLargeError{Bytes: s.wire, Max: maxMessageBytes}
	case s.used <= s.room:
		return nil
	}
	s.identify()
	if s.maySpill() && s.used > s.ceiling() {
		return s.outgrow()
	}
	if s.used > s.ceiling() {
		err := s.exceed()
		if s.used > s.of.limit || !errors.As(err, new(*ResponseTooLargeError)) {
			return err
		}
		s.oversize = true
	}
	// Some more, so that not every row asks, but no more than there is.
	err := s.grow(min(s.used+s.used/8+smallResponseBytes, s.ceiling()))
	if err != nil && s.maySpill() && s.need >= s.ceiling() { // It would wait until it is alone.
		return s.outgrow()
	}
	return err
}

// grow takes what the share lacks of room. Its error has the request wait for that.
func (s *Share) grow(room int64) error {
	more := room - s.room
	if s.room == smallResponseBytes {
		more = room // what was small counts now, too
	}
	if !s.of.take(s, more) {
		s.need = min(2*s.used, s.ceiling())
		pause(s.pacer)
		return ErrNoRoom
	}
	s.room = room
	return nil
}

// again empties the share for another try and keeps its memory.
func (s *Share) again() {
	if s != nil {
		s.used, s.wire, s.encoding = 0, 0, 0
		s.closeFile()
	}
}

// Large reports whether the share holds memory or a file.
func (s *Share) Large() bool {
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	return s.held > 0 || s.file.Load() != nil
}

// ReleaseAfter has the share released when ctx ends, if it was not before: that of
// the stream that the response is sent on.
func (s *Share) ReleaseAfter(ctx context.Context) {
	s.Sending(ctx)
	stop := context.AfterFunc(ctx, s.Release)
	s.of.mu.Lock()
	if !s.released { // ctx may have ended
		s.stop = stop
	}
	s.of.mu.Unlock()
}

// Release gives back what the share holds, for good. It may be called again.
func (s *Share) Release() { s.of.giveUp(s, true, nil) }

// waitForRoom waits for whenRoom.
func (r *Router) waitForRoom(t *task, s *Share) error {
	return awaitErr(t, func(done func(error)) func() {
		r.whenRoom(s, done)
		return nil
	})
}

// whenRoom calls f when a share that found no room was given some for another try,
// or with ErrTooManyRequests if that takes half the time of a request. A response that can
// spill then gets a last try instead.
func (r *Router) whenRoom(s *Share, f func(error)) {
	switch {
	case s.scratch.busy:
		r.whenScratch(s, f)
		return
	case s.takeRestart():
		f(nil)
		return
	case s.waited:
		f(errWaitedForRoom)
		return
	}
	var ended atomic.Bool
	var timer atomic.Pointer[func()]
	stopTimer := func() {
		if stop := timer.Load(); stop != nil {
			(*stop)()
		}
	}
	end := func(err error) {
		if ended.CompareAndSwap(false, true) {
			stopTimer()
			if err != nil && s.settle() {
				err = nil
			}
			f(err)
		}
	}
	r.counters.add(&r.counters.RoomWaits, 1)
	cancel := r.cfg.Responses.whenRoom(s, func() { end(nil) })
	if ended.Load() {
		return
	}
	stop := r.cfg.After(r.cfg.RequestTimeout/2, func() {
		cancel()
		end(errWaitedForRoom)
	})
	timer.Store(&stop)
	if ended.Load() { // before there was a timer to stop
		stopTimer()
	}
}
