package prefixquota

import (
	"bytes"
	"context"
	"slices"
	"sort"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// chunkCost is the cost at which a scan ends a chunk. A key costs keyCost more than its size.
const chunkCost, keyCost = 256 << 10, 256

// sliceChunks are scanned in some tens of milliseconds.
const sliceChunks = 32

// chunk has the totals of the keys from start up to the start of the next chunk.
type chunk struct {
	start []byte
	Amount
	state chunkState
	// newest is the newest revision that its scan saw.
	newest int64
}

type chunkState uint8

// The states ascend in knowledge.
const (
	unknown chunkState = iota
	// overestimated: a key was overwritten or deleted, and events do not say how large it was.
	overestimated
	precise
)

func (a Amount) cost() int64 { return a.Bytes + keyCost*a.Keys }

// change is an applied event, without its value.
type change struct {
	key      []byte
	revision int64
	// adds is the most that it adds, and exactly that if it creates the key.
	adds Amount
}

func (c *chunk) add(e change) {
	c.Amount = c.plus(e.adds)
	if e.adds.Keys == 0 || e.revision <= c.newest { // the scan may have seen it
		c.state = min(c.state, overestimated)
	}
}

// tally knows what one prefix holds on this node. Its chunks cover the whole keyspace.
type tally struct {
	// measuring is held throughout a slice of a measurement, so that each chunk is scanned once.
	measuring sync.Mutex

	mu     sync.Mutex
	chunks []*chunk
	// scanning is the chunk that is being scanned, and log what has happened to it meanwhile.
	scanning    *chunk
	log         []change
	invalidated bool
}

func newTally() *tally { return &tally{chunks: []*chunk{{}}} }

// find returns the position of the chunk that holds a key.
func (y *tally) find(key []byte) int {
	return sort.Search(len(y.chunks), func(i int) bool { return bytes.Compare(y.chunks[i].start, key) > 0 }) - 1
}

// holds reports whether there is a chunk at a position that starts before the end of a span.
func (y *tally) holds(at int, span rangepb.Span) bool {
	return at < len(y.chunks) && (len(span.End) == 0 || bytes.Compare(y.chunks[at].start, span.End) < 0)
}

func (y *tally) apply(e *mvcc.Event) {
	c := change{key: e.Kv.Key, revision: e.Revision}
	if !e.Delete {
		c.adds.Bytes = int64(len(e.Kv.Key) + len(e.Kv.Value))
		if e.Origin.Creates(e.Kv.Version) {
			c.adds.Keys = 1
		}
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	in := y.chunks[y.find(c.key)]
	if in.add(c); in == y.scanning {
		y.log = append(y.log, c)
	}
}

// invalidate discards what is known of a span.
func (y *tally) invalidate(span rangepb.Span) {
	y.mu.Lock()
	defer y.mu.Unlock()
	for at := y.find(span.Start); y.holds(at, span); at++ {
		y.chunks[at].state = unknown
		y.invalidated = y.invalidated || y.chunks[at] == y.scanning
	}
}

// cut makes a chunk start at a key.
func (y *tally) cut(key []byte) {
	if at := y.find(key); !bytes.Equal(y.chunks[at].start, key) {
		y.chunks[at].state = unknown
		y.chunks = slices.Insert(y.chunks, at+1, &chunk{start: bytes.Clone(key)})
	}
}

// align makes chunks start at both ends of a span, and joins the small ones in between.
func (y *tally) align(span rangepb.Span) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.cut(span.Start); len(span.End) > 0 {
		y.cut(span.End)
	}
	last := y.find(span.Start)
	next := last + 1
	for ; y.holds(next, span); next++ {
		left, c := y.chunks[last], y.chunks[next]
		if left.cost()+c.cost() <= chunkCost/2 || left.state == unknown && c.state == unknown {
			left.Amount, left.state, left.newest = left.plus(c.Amount), min(left.state, c.state), max(left.newest, c.newest)
		} else {
			last++
			y.chunks[last] = c
		}
	}
	y.chunks = slices.Delete(y.chunks, last+1, next)
}

// measure returns the totals of a span, or without exact an upper bound. If that takes more than
// sliceChunks scans, they are those of the keys below next.
func (y *tally) measure(ctx context.Context, data Data, span rangepb.Span, exact bool) (sum Amount, next []byte, err error) {
	y.measuring.Lock()
	defer y.measuring.Unlock()
	y.align(span)
	y.mu.Lock()
	defer y.mu.Unlock()
	scans := 0
	for at := y.find(span.Start); y.holds(at, span) && err == nil; at++ {
		found := y.chunks[at].Amount
		if state := y.chunks[at].state; state == unknown || exact && state == overestimated {
			if scans == sliceChunks {
				return sum, y.chunks[at].start, nil
			}
			scans++
			if err = ctx.Err(); err == nil {
				found, err = y.scan(data, at)
			}
		}
		sum = sum.plus(found)
	}
	return sum, nil, err
}

// scan counts a chunk, and cuts off what exceeds chunkCost. It releases mu meanwhile.
func (y *tally) scan(data Data, at int) (Amount, error) {
	old := y.chunks[at]
	var end, rest []byte
	if at+1 < len(y.chunks) {
		end = y.chunks[at+1].start
	}
	y.scanning, y.invalidated = old, false
	y.mu.Unlock()
	c := &chunk{start: old.start, state: precise}
	err := data.ScanLive(c.start, end, func(kv *mvccpb.KeyValue) bool {
		if c.cost() >= chunkCost {
			rest = bytes.Clone(kv.Key)
			return false
		}
		c.Amount, c.newest = c.plus(Amount{int64(len(kv.Key) + len(kv.Value)), 1}), max(c.newest, kv.ModRevision)
		return true
	})
	y.mu.Lock()
	found, log := c.Amount, y.log
	if y.scanning, y.log = nil, nil; err != nil {
		return Amount{}, err
	}
	for _, e := range log {
		if rest == nil || bytes.Compare(e.key, rest) < 0 {
			c.add(e)
		}
	}
	if y.chunks[at] = c; y.invalidated {
		c.state = unknown
	}
	if rest != nil {
		y.chunks = slices.Insert(y.chunks, at+1, &chunk{start: rest})
	}
	return found, nil
}
