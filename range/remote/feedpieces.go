package remote

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// pieceBytes is about the size of a feed's messages. Each must pass a full link before the client takes
// the feed for stalled.
const pieceBytes = 64 << 10

// sendPieces sends a chunk as several that follow on each other. It returns errEnded once the feed is canceled.
func (s *Server) sendPieces(st *feedStream, f *feed, rest rangepb.FeedChunk, events []mvcc.Event, skipped bool, send func(*rangepb.FeedsResponse) error) error {
	for !st.canceled(f) {
		n := pieceLength(events, f.sent)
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

// pieceLength returns how many events make the next piece. It has whole revisions, and ends above sent.
func pieceLength(events []mvcc.Event, sent int64) int {
	bytes := 0
	for i := range events {
		e := &events[i]
		if bytes >= pieceBytes && e.Revision > max(events[i-1].Revision, sent+1) {
			return i
		}
		bytes += len(e.Kv.Key) + len(e.Kv.Value)
	}
	return len(events)
}

func (st *feedStream) canceled(f *feed) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return f.canceled
}
