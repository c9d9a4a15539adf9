package snapshot

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// CheckSpans returns ErrOverlap if a key belongs to two replicas of a node, which must not
// run then.
func CheckSpans(replicas map[uint64]rangepb.Span) error {
	ids := slices.SortedFunc(maps.Keys(replicas), func(a, b uint64) int {
		return cmp.Or(slices.Compare(replicas[a].Start, replicas[b].Start), cmp.Compare(a, b))
	})
	for i, id := range ids {
		if i > 0 && replicas[ids[i-1]].Overlaps(replicas[id]) {
			return fmt.Errorf("%w: ranges %d with %v and %d with %v", ErrOverlap, ids[i-1], replicas[ids[i-1]], id, replicas[id])
		}
	}
	return nil
}

// Spans keep the snapshots that a node receives apart, from each other and from the
// replicas that it has. A snapshot reserves its span before its first row is taken; one for
// a range whose keys another replica still has is refused: a split that is not applied
// here yet. A replica's span grows only by keys that another replica here had, so what holds
// when a span is reserved goes on to hold. Safe for concurrent use.
type Spans struct {
	// owned returns the spans of the replicas that are here, of one moment.
	owned func() map[uint64]rangepb.Span

	mu       sync.Mutex
	reserved map[uint64]rangepb.Span
	// reservations counts the successful calls of Reserve.
	reservations uint64
}

// NewSpans returns spans of which none is reserved.
func NewSpans(owned func() map[uint64]rangepb.Span) *Spans {
	return &Spans{owned: owned, reserved: make(map[uint64]rangepb.Span)}
}

// HeldError is an ErrOverlap because a replica that is here has keys of the span: it has not
// applied the split that gave them to the range of the snapshot.
type HeldError struct {
	// RangeID is that of the replica, Has what it has.
	RangeID uint64
	Has     rangepb.Span
	// Of and Span are the range of the snapshot.
	Of   uint64
	Span rangepb.Span
}

// wouldHave is in the text of each refusal for the keys of another range. A sender sees only that text.
const wouldHave = " would have "

// IsHeldByAnotherRange reports whether the text of an error says that a replica or a snapshot of another range has
// keys of the span.
func IsHeldByAnotherRange(cause string) bool {
	_, details, overlaps := strings.Cut(cause, ErrOverlap.Error())
	return overlaps && strings.Contains(details, wouldHave)
}

func (e *HeldError) Error() string {
	return fmt.Sprintf("%v: range %d has %v, range %d"+wouldHave+"%v", ErrOverlap, e.RangeID, e.Has, e.Of, e.Span)
}

func (e *HeldError) Unwrap() error { return ErrOverlap }

// Reserved reports whether a range has a reservation.
func (s *Spans) Reserved(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.reserved[id]
	return ok
}

// Reserve keeps a span, until Release, for a snapshot of a range that may also replace absorbed ones.
// Errors: *HeldError, and ErrOverlap for another snapshot, also if one of that range is being received already.
// Of several replicas in the way, the error names the lowest id, so that a simulation replays.
func (s *Spans) Reserve(id uint64, span rangepb.Span, absorbed ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.reserved[id]; ok {
		return fmt.Errorf("%w: a snapshot of range %d is being received", ErrOverlap, id)
	}
	for other, has := range s.reserved { // any of them will do
		if has.Overlaps(span) {
			return fmt.Errorf("%w: a snapshot of range %d with %v is being received, range %d"+wouldHave+"%v", ErrOverlap, other, has, id, span)
		}
	}
	var held *HeldError
	for other, has := range s.owned() { // in any order: the lowest id wins
		if other != id && !slices.Contains(absorbed, other) && has.Overlaps(span) && (held == nil || other < held.RangeID) {
			held = &HeldError{RangeID: other, Has: has, Of: id, Span: span}
		}
	}
	if held != nil {
		return held
	}
	s.reserved[id] = span
	s.reservations++
	return nil
}

// Release gives a reservation back: the snapshot is installed, or never will be.
func (s *Spans) Release(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.reserved, id)
}
