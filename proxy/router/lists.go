package router

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/mvcc"
)

// These are the last resorts for a list that outgrows the memory of responses and cannot spill, because
// a client such as Kubernetes repeats the same request for ever. It may use the memory that the process has
// free. Beyond that, a page ends early, although many clients take a short page for the last.

type listKey struct{}

// WithLargeList returns a context under which DoShared serves a Range request in these ways. The
// response must go to the network without another copy.
func WithLargeList(ctx context.Context) context.Context {
	return context.WithValue(ctx, listKey{}, true)
}

// overflow is what a share does when the memory of responses does not suffice.
type overflow uint8

const (
	fail overflow = iota
	shorten
	// shortenAtOnce is for a page that has waited in vain. It makes do with what is free.
	shortenAtOnce
	useHeadroom
)

func overflowOf(ctx context.Context, req *mvcc.Request) overflow {
	switch {
	case req.Range == nil || len(req.Range.RangeEnd) == 0 || ctx.Value(listKey{}) == nil:
		return fail
	case mvcc.IsPage(req.Range):
		return shorten
	}
	return useHeadroom
}

// SetHeadroom lets one list at a time exceed the limit, for as long as has reports that the process can take
// so many more bytes. has may block for a garbage collection. Call it before the first request.
func (r *Responses) SetHeadroom(has func(bytes int64) bool) { r.headroom = has }

// ErrHeadroomWithheld accompanies the error of a list that may fit once an overload has ended.
var ErrHeadroomWithheld = errors.New("router: an overloaded node lets no list exceed the limit")

// exceed gives a share that has outgrown its ceiling free memory of the process: a list,
// or a tenant's response that is within the limit. It first takes all of its ceiling, so no other share can
// do the same, or only one of another tenant. An overloaded node gives none: its garbage collector needs the
// free memory, and would otherwise run continuously and stall every client.
func (s *Share) exceed() error {
	ceiling := s.ceiling()
	if s.overflow == fail && s.used > s.of.limit || s.of.headroom == nil {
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
		return errNoRoom
	}
	s.of.mu.held += room - s.room
	s.held, s.room = s.held+room-s.room, room
	return nil
}

// settle reports whether a share that has waited in vain gets a last try.
func (s *Share) settle() bool {
	switch {
	case s.maySpill() && !s.isShed():
		s.spills = true
	case s.overflow == shorten:
		s.overflow = shortenAtOnce
	default:
		return false
	}
	s.waited = true
	s.room = max(s.room, smallResponseBytes)
	return true
}

// canEndEarly reports whether the response is a page that has a row, and cannot spill.
func (s *Share) canEndEarly() bool {
	return s.rows > 0 && !s.maySpill() && (s.overflow == shorten || s.overflow == shortenAtOnce)
}

// endsPage reports whether the error of a row ends the page before that row.
func (s *Share) endsPage(err error) bool {
	s.shortened = s.canEndEarly() && (s.overflow == shortenAtOnce || !errors.Is(err, errNoRoom))
	return s.shortened
}

// Shortened reports whether the response is a page that ended early.
func (s *Share) Shortened() bool { return s.shortened }
