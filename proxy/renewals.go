package proxy

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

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
	// principal is set in the copy that serves one stream.
	principal string
}

func newRenewals() renewals {
	return renewals{slots: admission.NewSlots(overlappingRenewals), patience: renewalPatience}
}

// of returns the renewals for a stream of a principal.
func (r renewals) of(principal string) renewals {
	r.principal = principal
	return r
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

	done bool
	resp *pb.LeaseKeepAliveResponse
	err  error
}

// renewingStream is the state of one stream. It belongs to the goroutine that sends.
type renewingStream struct {
	renewals
	stream   keepAliveStream
	renew    renewFunc
	finished chan *renewal

	// next is received and cannot begin yet.
	next *renewal
	// queue has those that are answered in order.
	queue []*renewal
	// running has those in flight, by lease. unslotted is the one of the queue that has no slot.
	running   map[int64]*renewal
	unslotted *renewal
	overtaken int
}

// serve answers a stream until it ends. An error comes after the responses before it. The caller
// must end ctx afterwards.
func (r renewals) serve(ctx context.Context, stream keepAliveStream, renew renewFunc) error {
	s := &renewingStream{renewals: r, stream: stream, renew: renew, finished: make(chan *renewal), running: map[int64]*renewal{}}
	requests := make(chan *renewal)
	go receiveRenewals(ctx, stream, requests)
	impatient := time.NewTimer(r.patience)
	defer impatient.Stop()
	for {
		s.beginNext(ctx)
		if err := s.sendInOrder(); err != nil {
			return unlessEOF(err)
		}
		var receive <-chan *renewal
		if s.next == nil && len(s.queue) < streamRenewals {
			receive = requests
		}
		if impatient.Stop(); len(s.queue) > 0 && !s.queue[0].done && s.overtaken < overtakenRenewals {
			impatient.Reset(r.patience - time.Since(s.queue[0].began))
		}
		select {
		case s.next = <-receive:
		case x := <-s.finished:
			if err := s.finish(ctx, x); err != nil {
				return unlessEOF(err)
			}
		case <-impatient.C:
			s.overtake()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func unlessEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func receiveRenewals(ctx context.Context, stream keepAliveStream, requests chan<- *renewal) {
	for {
		req, err := stream.Recv()
		select {
		case requests <- &renewal{lease: req.GetID(), err: err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// beginNext begins the request that was received last, if it can.
func (s *renewingStream) beginNext(ctx context.Context) {
	x := s.next
	if x == nil {
		return
	}
	switch earlier := s.running[x.lease]; {
	case x.err != nil:
		if len(s.running) > 0 && errors.Is(x.err, io.EOF) {
			return // the client still reads
		}
		x.done, s.queue = true, append(s.queue, x)
	case earlier != nil && earlier.overtaken > 0:
		earlier.repeats++
	case earlier != nil || !s.takeSlot(x):
		return
	default:
		s.queue = append(s.queue, x)
		s.run(ctx, x)
	}
	s.next = nil
}

// takeSlot reports whether a renewal may run beside the others.
func (s *renewingStream) takeSlot(x *renewal) bool {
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

func (s *renewingStream) run(ctx context.Context, x *renewal) {
	x.began, s.running[x.lease] = time.Now(), x
	go func() {
		x.resp, x.err = s.renew(x.lease)
		if x.release != nil {
			x.release()
		}
		select {
		case s.finished <- x:
		case <-ctx.Done():
		}
	}()
}

// finish takes the result of a renewal. That of an overtaken one is sent at once, and one more
// renewal then answers all requests for its lease that came meanwhile.
func (s *renewingStream) finish(ctx context.Context, x *renewal) error {
	x.done = true
	delete(s.running, x.lease)
	if s.unslotted == x {
		s.unslotted = nil
	}
	for range x.overtaken {
		if err := s.send(x); err != nil {
			return err
		}
	}
	if x.repeats > 0 {
		s.run(ctx, &renewal{lease: x.lease, overtaken: x.repeats})
	} else if x.overtaken > 0 {
		s.overtaken--
	}
	return nil
}

// overtake lets the rest of the queue pass its first renewal.
func (s *renewingStream) overtake() {
	x := s.queue[0]
	x.overtaken, s.queue = 1, s.queue[1:]
	s.overtaken++
	if s.unslotted == x {
		s.unslotted = nil
	} else {
		x.release()
	}
}

func (s *renewingStream) sendInOrder() error {
	for ; len(s.queue) > 0 && s.queue[0].done; s.queue = s.queue[1:] {
		if err := s.send(s.queue[0]); err != nil {
			return err
		}
	}
	return nil
}

func (s *renewingStream) send(x *renewal) error {
	if x.err != nil {
		return x.err
	}
	return s.stream.Send(x.resp)
}
