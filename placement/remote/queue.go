package remote

import (
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// defaultMaxQueued bounds the bytes that wait for one node.
	defaultMaxQueued = 64 << 20
	// messageOverhead is what a message takes beside its bytes.
	messageOverhead = 48
	// keptRoom is for how many messages a queue keeps room when it is empty.
	keptRoom = 4096
	// batchBytes is what one message of a stream holds, but for its last part.
	batchBytes = 1 << 20
	// payloadDiscount is how many bytes of a payload count as one against the limit. With the
	// default limit, the largest transaction (1 GiB) fills half of the queue.
	payloadDiscount = 32
)

// queue has what is to be sent on one stream, encoded. What comes together while the
// stream is busy leaves as one message.
//
// A stream has no gaps: the first message that finds no room is the end of the queue, and
// of the stream. Whoever was on it begins anew.
type queue struct {
	limit int
	wake  chan struct{} // of one element

	mu struct {
		sync.Mutex
		waiting []queued
		// bytes is the weight of what waits, and of what was taken and is not sent.
		bytes int
		over  bool
		// taken counts the messages before those that wait.
		taken position
		// due says that the sender was woken for them. Until then, the first ridden have left as riders.
		due    bool
		ridden int
		// highest is the highest probe so far, and probe its encoding until that is taken.
		highest uint64
		probe   []byte
	}
}

// queued is an encoded message and what it counts against the limit.
type queued struct {
	data     []byte
	weight   int
	recalled bool
}

// weigh returns what a message of the given size counts against the limit. The limit detects a
// receiver that does not keep up. A payload says little about that, because one request can be
// many times the limit, and ending the stream would only make the next session repeat it.
func weigh(m proto.Message, size int) int {
	payload := size > batchBytes
	switch m := m.(type) {
	case *placementpb.ToSequencer:
		payload = payload || m.GetTxnCommit() != nil || m.GetFollow() != nil
	case *placementpb.FromSequencer:
		payload = payload || m.GetDecided() != nil || len(m.GetRegistered().GetDecided()) > 0
	}
	if payload {
		size /= payloadDiscount
	}
	return size + messageOverhead
}

func newQueue(limit int) *queue { return &queue{limit: limit, wake: make(chan struct{}, 1)} }

// position is the number of messages that a queue has had before one.
type position uint64

// add encodes a message, which the caller may change afterwards, and returns its position. ok is false if the
// queue takes no more, now and later. One message passes the limit, however large it is. Unless it is
// due, it waits for the next one that is.
func (q *queue) add(m proto.Message, due bool) (at position, ok bool) {
	b, err := proto.Marshal(m)
	q.mu.Lock()
	if err != nil || q.mu.bytes >= q.limit {
		// An error is only text that is no UTF-8, which the receiver would refuse.
		q.mu.over = true
	}
	if q.mu.over {
		q.mu.Unlock()
		return at, false
	}
	at = q.mu.taken + position(len(q.mu.waiting))
	e := queued{data: b, weight: weigh(m, len(b))}
	q.mu.waiting = append(q.mu.waiting, e)
	q.mu.bytes += e.weight
	first := due && !q.mu.due
	q.mu.due = q.mu.due || due
	q.mu.Unlock()
	if first {
		background.Wake(q.wake)
	}
	return at, true
}

// addProbe has a probe leave behind the messages that wait. A later probe answers for all earlier ones,
// so only the highest is kept, however slow the receiver is.
func (q *queue) addProbe(m *placementpb.ToSequencer) {
	data, _ := proto.Marshal(m) // it has no text that could be invalid
	q.mu.Lock()
	defer q.mu.Unlock()
	if m.Probe <= q.mu.highest {
		return
	}
	q.mu.highest, q.mu.probe = m.Probe, data
	if !q.mu.due {
		q.mu.due = true
		background.Wake(q.wake)
	}
}

// recall removes a message that still waits, and reports whether it did. The empty entry
// counts against the limit until the sender passes it.
func (q *queue) recall(at position) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if at-q.mu.taken >= position(len(q.mu.waiting)) {
		return false
	}
	e := &q.mu.waiting[at-q.mu.taken]
	q.mu.bytes -= e.weight - messageOverhead
	*e = queued{weight: messageOverhead, recalled: true}
	return true
}

// end drops what waits, and what comes.
func (q *queue) end() {
	q.mu.Lock()
	q.mu.over, q.mu.waiting = true, nil
	q.mu.Unlock()
}

// take returns all that waits. What comes next is put into room.
func (q *queue) take(room []queued) []queued {
	if cap(room) > keptRoom {
		room = nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.mu.waiting
	q.mu.waiting = room[:0]
	q.mu.taken += position(len(taken))
	if q.mu.probe != nil {
		taken = append(taken, queued{data: q.mu.probe})
	}
	q.mu.due, q.mu.ridden, q.mu.probe = false, 0, nil
	return taken
}

// sent makes room for as many bytes.
func (q *queue) sent(bytes int) {
	q.mu.Lock()
	q.mu.bytes -= bytes
	q.mu.Unlock()
}

// send gives what waits to a stream in each turn of the loop, until a message cannot be sent or done
// is closed.
func (q *queue) send(done <-chan struct{}, loop *batching.PacedLoop, send func([][]byte) error) error {
	var taken []queued
	var batch [][]byte
	for {
		select {
		case <-done:
			return nil
		case <-q.wake:
		}
		loop.AwaitTurn()
		taken = q.take(taken)
		for rest := taken; len(rest) > 0; {
			n, size, weight := 0, 0, 0
			for batch = batch[:0]; n < len(rest) && size < batchBytes; n++ {
				if !rest[n].recalled {
					batch = append(batch, rest[n].data)
				}
				size += len(rest[n].data) + messageOverhead
				weight += rest[n].weight
			}
			if err := send(batch); err != nil {
				return err
			}
			clear(batch)
			clear(rest[:n])
			rest = rest[n:]
			q.sent(weight)
		}
	}
}
