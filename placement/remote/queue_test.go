package remote

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A transaction may be many times as large as the queue's limit. If that ended the stream, the
// next session would be sent the same transaction and end, too.
func TestLargeTransactionDoesNotEndTheStream(t *testing.T) {
	const limit = 64 << 10
	const largest = 16 * limit // the ratio of the default limit to the largest transaction
	decided := func(size int) *placementpb.Decided {
		return &placementpb.Decided{Entry: &placementpb.Decided_Txn{Txn: &placementpb.DecidedTxn{Effects: make([]byte, size)}}}
	}
	for name, tt := range map[string]struct {
		m     proto.Message
		times int
	}{
		"commit": {&placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnCommit{TxnCommit: &placementpb.TxnCommit{
			Participants: []*placementpb.Participant{{Effects: make([]byte, largest)}}}}}, 1},
		"decision for one range":   {&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Decided{Decided: decided(largest)}}, 1},
		"decisions for 100 ranges": {&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Decided{Decided: decided(largest / 100)}}, 100},
		"registration": {&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Registered{Registered: &placementpb.Registered{
			Decided: []*placementpb.Decided{decided(largest)}}}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue(limit)
			for i := range tt.times {
				if !q.push(tt.m) {
					t.Fatalf("message %d ended the stream", i)
				}
			}
			if !q.push(hello(1)) {
				t.Fatal("the next small message ended the stream")
			}
			done, sent := make(chan struct{}), 0
			err := q.send(done, new(batching.PacedLoop), func(messages [][]byte) error {
				if sent += len(messages); sent == tt.times+1 {
					close(done)
				}
				return nil
			})
			if err != nil || q.mu.bytes != 0 {
				t.Errorf("after sending everything %d bytes count as queued: %v", q.mu.bytes, err)
			}
		})
	}
}

func (q *queue) push(m proto.Message) bool {
	_, ok := q.add(m, true)
	return ok
}
