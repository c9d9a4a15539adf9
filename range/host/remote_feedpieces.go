package host

import (
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// pieceBytes is about the size of a feed's messages. Each must pass a full link before the client takes
// the feed for stalled.
const pieceBytes = 64 << 10

// turnBytes is about what a feed sends of its queue before the next has its turn.
const turnBytes = 4 * pieceBytes

// deletedBytes is the guess for the size of a deleted value.
const deletedBytes = 2 << 10

// takeTurnLocked removes the first chunks of a feed's queue. The rest waits behind the stream's other feeds.
func (st *feedStream) takeTurnLocked(f *feed) (turn []appliedChunk) {
	n, bytes := 0, 0
	for ; n < len(f.queue) && bytes < turnBytes; n++ {
		bytes += f.queue[n].bytes
	}
	st.mu.bytes -= bytes
	if n == len(f.queue) {
		turn, f.queue = f.queue, nil
		return turn
	}
	turn = slices.Clone(f.queue[:n])
	clear(f.queue[:n])
	f.queue = f.queue[n:]
	st.readyLocked(f)
	return turn
}

// sendPieces sends a chunk as several that follow on each other. It returns errEnded once the feed is canceled.
func (s *Server) sendPieces(st *feedStream, f *feed, rest rangepb.FeedChunk, events []mvcc.Event, skipped bool, send func(*rangepb.FeedsResponse) error) error {
	for !st.canceled(f) {
		n := f.pieceLength(events)
		if n == len(events) {
			return s.sendChunk(f, rest, events, skipped, send)
		}
		piece := rest
		piece.UpTo = events[n].Revision - 1
		if err := s.sendChunk(f, piece, events[:n], false, send); err != nil {
			return err
		}
		rest.After, events = piece.UpTo, events[n:]
	}
	return errEnded
}

// pieceLength returns how many events make the next piece. It has whole revisions, and ends above what was sent.
func (f *feed) pieceLength(events []mvcc.Event) int {
	bytes := 0
	for i := range events {
		e := &events[i]
		if bytes >= pieceBytes && e.Revision > max(events[i-1].Revision, f.sent+1) {
			return i
		}
		bytes += len(e.Kv.Key) + len(e.Kv.Value)
		switch { // The previous values are not read yet.
		case f.previous && e.Delete:
			bytes += deletedBytes
		case f.previous:
			bytes += len(e.Kv.Value)
		}
	}
	return len(events)
}

func (st *feedStream) canceled(f *feed) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return f.canceled
}
