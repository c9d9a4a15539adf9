package remote

import (
	"io"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRecalledMessageIsNotSent(t *testing.T) {
	q := newQueue(defaultMaxQueued)
	var at []position
	for session := range uint64(3) {
		p, _ := q.add(&placementpb.ToSequencer{Session: session + 1}, true)
		at = append(at, p)
	}
	if !q.recall(at[1]) {
		t.Error("a waiting message cannot be recalled")
	}
	var sent []uint64
	_ = q.send(nil, new(batching.PacedLoop), func(batch [][]byte) error {
		for _, b := range batch {
			m := &placementpb.ToSequencer{}
			if err := proto.Unmarshal(b, m); err != nil {
				t.Error(err)
			}
			sent = append(sent, m.Session)
		}
		return io.EOF
	})
	if want := []uint64{1, 3}; !slices.Equal(sent, want) {
		t.Errorf("sent %v, want %v", sent, want)
	}
	q.push(&placementpb.ToSequencer{Session: 4})
	if q.recall(at[0]) {
		t.Error("a message was recalled after it was sent")
	}
}
