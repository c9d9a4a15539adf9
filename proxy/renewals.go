package proxy

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/proxy/admission"
)

const (
	// streamRenewals bounds the renewals in flight on one keep-alive stream. A client sends all of
	// its leases on one stream, and would otherwise renew one per round trip.
	streamRenewals = 256
	// overlappingRenewals bounds them over all streams, beyond one for each. A principal gets at most half.
	overlappingRenewals = 4096
	// renewalPatience is how long a renewal keeps later responses of its stream waiting. That of an
	// expired lease waits for the revoke, and so for ever if a range is unavailable.
	renewalPatience = 500 * time.Millisecond
	// overtakenRenewals bounds the leases of one stream whose renewals others have passed.
	overtakenRenewals = 4096
)

// keepAliveStream is the transport of a keep-alive stream.
type keepAliveStream interface {
	Recv() (*pb.LeaseKeepAliveRequest, error)
	Send(*pb.LeaseKeepAliveResponse) error
}

// renewFunc renews one lease. An error ends the stream.
type renewFunc func(lease int64) (*pb.LeaseKeepAliveResponse, error)

// renewals overlaps the renewals of keep-alive streams. Responses keep the order of their requests,
// unless one takes longer than patience. The renewals of one lease never overlap, so a lease is
// never reported alive after it was reported gone.
type renewals struct {
	slots    *admission.Slots
	patience time.Duration
	// stopping ends the streams.
	stopping <-chan struct{}
}

// renewal is one request, or the end of a stream's requests if it has an error from the start.
type renewal struct {
	lease int64
	began time.Time
	// release gives back its slot. It is nil if the renewal runs without one.
	release func()
	// overtaken is the number of requests that it answers out of order, or 0. repeats is how many
	// more have come for its lease since it began.
	overtaken, repeats int
	// keepsTurn says that its goroutine receives the next request.
	keepsTurn bool

	done bool
	resp *pb.LeaseKeepAliveResponse
	err  error
}

// renewingStream is the state of one stream. One goroutine at a time has the turn to receive. It renews what it
// has received, and leaves the turn to a new one. For the same lease as before it keeps the turn unless it is overtaken,
// because most streams have one lease, whose renewals could not overlap anyway.
type renewingStream struct {
	renewals
	principal string
	stream    keepAliveStream
	renew     renewFunc
	ended     chan error

	// mu guards the rest, and is held while a response is sent.
	mu        sync.Mutex
	changed   sync.Cond
	impatient *time.Timer
	isOver    bool
	lastLease int64
	// queue has those that are answered in order.
	queue []*renewal
	// running has those in flight, by lease. unslotted is the one of the queue that has no slot.
	running   map[int64]*renewal
	unslotted *renewal
	overtaken int
}

// serve answers a stream until it ends. An error comes after the responses before it. The caller
// must then end the stream and the calls of renew.
func (r renewals) serve(ctx context.Context, principal string, stream keepAliveStream, renew renewFunc) error {
	s := &renewingStream{renewals: r, principal: principal, stream: stream, renew: renew, ended: make(chan error, 1), running: map[int64]*renewal{}}
	s.changed.L = &s.mu
	s.impatient = time.AfterFunc(r.patience, s.overtake)
	go s.work()
	select {
	case err := <-s.ended:
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-r.stopping:
		return rpctypes.ErrGRPCStopped
	}
}

// work runs for as long as it has the turn.
func (s *renewingStream) work() {
	growStack(0)
	for hasTurn := true; hasTurn; {
		req, err := s.stream.Recv()
		if x := (&renewal{lease: req.GetID(), err: err}); s.begin(x) {
			hasTurn = s.run(x)
		} else {
			hasTurn = err == nil
		}
	}
}

// begin waits until a request may begin. It reports false if the request needs no renewal of its own.
func (s *renewingStream) begin(x *renewal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; !s.isOver; s.changed.Wait() {
		switch earlier := s.running[x.lease]; {
		case len(s.queue) >= streamRenewals:
		case errors.Is(x.err, io.EOF) && len(s.running) > 0: // The client still reads.
		case x.err != nil:
			x.done, s.queue = true, append(s.queue, x)
			s.advanceLocked()
			return false
		case earlier != nil && earlier.overtaken > 0:
			earlier.repeats++
			return false
		case earlier == nil && s.takeSlotLocked(x):
			x.began, s.running[x.lease] = time.Now(), x
			s.queue = append(s.queue, x)
			s.advanceLocked()
			x.keepsTurn, s.lastLease = x.lease == s.lastLease, x.lease
			if !x.keepsTurn {
				go s.work()
			}
			return true
		}
	}
	return false
}

// takeSlotLocked reports whether a renewal may run beside the others.
func (s *renewingStream) takeSlotLocked(x *renewal) bool {
	if s.unslotted == nil {
		s.unslotted = x
		return true
	}
	if !s.slots.Take(s.principal) {
		return false
	}
	x.release = sync.OnceFunc(func() { s.slots.Give(s.principal) })
	return true
}

// run renews a lease, and reports whether its goroutine still has the turn. The result of an overtaken
// renewal is sent at once, and one more then answers all requests for its lease that came meanwhile.
func (s *renewingStream) run(x *renewal) (hasTurn bool) {
	for {
		x.resp, x.err = s.renew(x.lease)
		if x.release != nil {
			x.release()
		}
		s.mu.Lock()
		for range x.overtaken {
			s.sendLocked(x)
		}
		if x.repeats == 0 || s.isOver {
			break
		}
		x.overtaken, x.repeats = x.repeats, 0
		s.mu.Unlock()
	}
	defer s.mu.Unlock()
	x.done = true
	delete(s.running, x.lease)
	if x.overtaken > 0 {
		s.overtaken--
	} else if s.unslotted == x {
		s.unslotted = nil
	}
	s.advanceLocked()
	return x.keepsTurn
}

// overtake lets the rest of the queue pass its first renewal, if that is overdue.
func (s *renewingStream) overtake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 || time.Since(s.queue[0].began) < s.patience || s.overtaken >= overtakenRenewals {
		return
	}
	x := s.queue[0]
	x.overtaken, s.queue = 1, s.queue[1:]
	s.overtaken++
	if s.unslotted == x {
		s.unslotted = nil
	} else {
		x.release()
	}
	if x.keepsTurn {
		x.keepsTurn = false
		go s.work()
	}
	s.advanceLocked()
}

// advanceLocked follows each change. It sends the responses that are next in order, and times the renewal that is first then.
func (s *renewingStream) advanceLocked() {
	for ; len(s.queue) > 0 && s.queue[0].done; s.queue = s.queue[1:] {
		s.sendLocked(s.queue[0])
	}
	if len(s.queue) > 0 {
		s.impatient.Reset(s.patience - time.Since(s.queue[0].began))
	} else {
		s.impatient.Stop()
	}
	s.changed.Signal()
}

func (s *renewingStream) sendLocked(x *renewal) {
	if s.isOver {
		return
	}
	err := x.err
	if err == nil {
		err = s.stream.Send(x.resp)
	}
	if err != nil {
		s.isOver = true
		s.ended <- err
	}
}
