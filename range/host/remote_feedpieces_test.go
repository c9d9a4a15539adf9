package host

import (
	"errors"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

func TestAChunkIsSentInPiecesOfWholeRevisions(t *testing.T) {
	var events []mvcc.Event
	for _, revision := range []int64{2, 3, 5, 5, 5, 6, 7, 8} {
		e := mvcc.Event{Revision: revision, Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, pieceBytes/2), CreateRevision: 1, ModRevision: revision, Version: 2}}
		if n := len(events); n > 0 && events[n-1].Revision == revision {
			e.Sub = events[n-1].Sub + 1
		}
		events = append(events, e)
	}
	type piece struct {
		after, upTo int64
		events      int
	}
	for name, c := range map[string]struct {
		sent     int64
		canceled bool
		want     []piece
	}{
		"all":             {1, false, []piece{{1, 4, 2}, {4, 5, 3}, {5, 7, 2}, {7, 9, 1}}},
		"a part was sent": {5, false, []piece{{1, 6, 6}, {6, 9, 2}}},
		"the client left": {1, true, []piece{{1, 4, 2}}},
	} {
		var got []piece
		f := &feed{rangeID: 1, sent: c.sent}
		err := new(Server).sendPieces(&feedStream{}, f, rangepb.FeedChunk{After: 1, UpTo: 9}, events, false, func(m *rangepb.FeedsResponse) error {
			sent, err := rangewire.DecodeEvents(m.GetChunk().Events)
			got = append(got, piece{m.GetChunk().After, m.GetChunk().UpTo, len(sent)})
			f.canceled = c.canceled
			return err
		})
		if !slices.Equal(got, c.want) || errors.Is(err, errEnded) != c.canceled {
			t.Errorf("%s: sent %v, want %v; error %v", name, got, c.want, err)
		}
	}
}

func TestFeedsWithLongQueuesTakeTurns(t *testing.T) {
	s, kicked := NewServer(ServerConfig{ClusterID: 1, Ranges: &bulkyRanges{}}), false
	session := s.OpenFeeds(func() { kicked = true })
	defer session.Close()
	for id := uint64(1); id <= 2; id++ {
		session.st.mu.feeds[id] = &feed{rangeID: id, sent: 1}
		for revision := int64(2); revision <= 4; revision++ {
			kv := &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, turnBytes), CreateRevision: 1, ModRevision: revision, Version: 2}
			s.Applied(rangepb.FeedChunk{RangeID: id, After: revision - 1, UpTo: revision}, []mvcc.Event{{Revision: revision, Kv: kv}})
		}
	}
	var order []uint64
	for kicked {
		kicked = false
		if err := session.Flush(func(m *rangepb.FeedsResponse) error {
			order = append(order, m.RangeId)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(order, []uint64{1, 2, 1, 2, 1, 2}) || session.st.mu.bytes != 0 {
		t.Errorf("the feeds sent in the order %d, and %d bytes are left", order, session.st.mu.bytes)
	}
}
