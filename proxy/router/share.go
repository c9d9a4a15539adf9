package router

import (
	"errors"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/spill"
)

const (
	// smallResponseBytes of a response are not counted: so the small ones, which are
	// nearly all, cost nothing here.
	smallResponseBytes = 64 << 10
	// rowBytes is what a row takes beside key and value: its struct, and its place
	// in the list.
	rowBytes = 192
	// maxMessageBytes is the largest message that gRPC sends (etcd/X7).
	maxMessageBytes = math.MaxInt32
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

// ErrHeadroomWithheld accompanies the error of a list that may fit once an overload has ended.
var ErrHeadroomWithheld = errors.New("router: an overloaded node lets no list exceed the limit")

// Share is what one response holds: a reservation of memory, and perhaps a file. It is a mvcc.Holder for
// one evaluation at a time.
type Share struct {
	reservation
	sink
	// Of the evaluation: used bytes are what the response counts, and wire of them, at least, are sent.
	// encoding is the part of used that only the encoder allocates.
	used, wire, encoding int64
	// need is the memory that another try needs.
	need int64
	// waited: the request has used up its time for waits for memory. pauses counts its waits for the disk that
	// have ended without a turn.
	waited bool
	pauses int
	// pacer is nil unless admission paces the evaluation.
	pacer *admission.Scanner
	// stop ends ReleaseAfter. It is guarded by Responses.mu.
	stop func()
}

// newShare returns the share of a response that holds nothing yet. Without a call it is the server's own.
func (r *Responses) newShare() *Share {
	return &Share{reservation: reservation{of: r, room: smallResponseBytes}}
}

// Hold counts a row twice, for it is there as what was read and as what is sent,
// except for a value that both share.
// *ResponseTooLargeError, or an error that has the request wait for room.
func (s *Share) Hold(kv *mvccpb.KeyValue) error {
	if s == nil {
		return nil
	}
	n := int64(len(kv.Key) + len(kv.Value))
	encoding := n
	if s.list.req != nil && len(kv.Value) >= spill.SharedValueBytes {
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
	if !s.of.take(&s.reservation, more) {
		s.need = min(2*s.used, s.ceiling())
		return ErrNoRoom
	}
	s.room = room
	return nil
}

// exceed gives a share that has outgrown its ceiling free memory of the process: a list that can neither
// spill nor be replayed, or a tenant's response that is within the limit. It first takes all of its ceiling, so no
// other share can do the same, or only one of another tenant. An overloaded node gives none: its garbage
// collector needs the free memory, and would otherwise run continuously and stall every client.
func (s *Share) exceed() error {
	ceiling := s.ceiling()
	if !s.list.mayExceed && s.used > s.of.limit || s.of.headroom == nil {
		return &ResponseTooLargeError{Bytes: s.used, Max: s.of.limit}
	}
	if s.overloaded() {
		return errors.Join(ErrHeadroomWithheld, &ResponseTooLargeError{Bytes: s.used, Max: s.of.limit})
	}
	if s.room < ceiling {
		if err := s.grow(ceiling); err != nil {
			return err
		}
	}
	room := s.used + s.used/32
	if !s.of.headroom(room - s.room + s.encoding + s.of.limit - ceiling) {
		return &ResponseTooLargeError{Bytes: s.used, Max: s.room}
	}
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	if s.released {
		return ErrNoRoom
	}
	s.of.mu.held += room - s.room
	s.held, s.room = s.held+room-s.room, room
	return nil
}

// evaluate calls f, which makes the response from its beginning. If that moves to another sink, f is called again
// at once: a long first evaluation may have used up the request's time for waiting. The share may be nil.
func (s *Share) evaluate(f func() error) error {
	if s == nil {
		return f()
	}
	for {
		s.used, s.wire, s.encoding = 0, 0, 0
		s.closeFile()
		if err := f(); !errors.Is(err, errOtherSink) {
			return err
		}
		s.pause()
		s.empty()
	}
}

// empty gives back what a share holds, until its next try. The share may be nil.
func (s *Share) empty() {
	if s != nil {
		s.giveUpAndLock()
		s.of.unlock()
	}
}

// giveUpAndLock is empty for a caller who goes on under the lock.
func (s *Share) giveUpAndLock() {
	s.closeFile()
	s.of.mu.Lock()
	s.of.giveUpLocked(&s.reservation)
	s.room = smallResponseBytes
}

// Large reports whether the share holds memory or a file.
func (s *Share) Large() bool {
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	return s.held > 0 || s.file.Load() != nil
}

// Release gives back what the share holds, for good. It may be called again.
func (s *Share) Release() {
	r, hadFile := s.of, s.closeFile()
	r.mu.Lock()
	r.giveUpLocked(&s.reservation)
	stop := s.stop
	s.released, s.stop = true, nil // stop would keep the stream, with all that waits there to be sent
	var forDisk []*roomWait
	if hadFile {
		forDisk = r.mu.queue.takeFirstForDisk()
	}
	r.unlock(forDisk...)
	if stop != nil {
		stop()
	}
}
