package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// watchQueueBytes is the size of a stream's unanswered requests above which it reads no more.
	watchQueueBytes = 64 << 10
	// watchRequestOverhead is about the memory of a decoded request beyond its encoded size.
	watchRequestOverhead = 256
)

// watchQueue collects the requests that arrive on a Watch stream while earlier ones are handled, so
// that they share one query of the sequencer. It has a goroutine only while it has requests.
type watchQueue struct {
	handle func(batch []*pb.WatchRequest)

	mu      sync.Mutex
	shrunk  sync.Cond
	waiting []*pb.WatchRequest
	// bytes counts the waiting requests and the current batch.
	bytes int
}

// newWatchQueue returns a queue that calls handle for one batch at a time, in order.
func newWatchQueue(handle func(batch []*pb.WatchRequest)) *watchQueue {
	q := &watchQueue{handle: handle}
	q.shrunk.L = &q.mu
	return q
}

// add queues a request, and returns when there is room for another.
func (q *watchQueue) add(req *pb.WatchRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes == 0 {
		go q.drain()
	}
	q.waiting = append(q.waiting, req)
	q.bytes += proto.Size(req) + watchRequestOverhead
	for q.bytes > watchQueueBytes {
		q.shrunk.Wait()
	}
}

func (q *watchQueue) drain() {
	q.mu.Lock()
	for q.bytes > 0 {
		batch, size := q.waiting, q.bytes
		q.waiting = nil
		q.mu.Unlock()
		q.handle(batch)
		q.mu.Lock()
		q.bytes -= size
		q.shrunk.Signal()
	}
	q.mu.Unlock()
}

// batchQuery is WatchSource.Current for one batch. All its requests arrived before the query was
// sent, so the answer is linearizable for each of them.
type batchQuery struct {
	ask func(ctx context.Context, permit uint64) (revision, compacted int64, err error)

	answered            bool
	permit              uint64
	revision, compacted int64
}

// forget makes the next request ask again.
func (b *batchQuery) forget() { b.answered = false }

// current returns the last answer, unless there is none or another permit must be checked (R9).
func (b *batchQuery) current(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	if !b.answered || permit != b.permit && permit != placementpb.Unchecked {
		b.revision, b.compacted, err = b.ask(ctx, permit)
		b.answered, b.permit = err == nil, permit
	}
	return b.revision, b.compacted, err
}
