package router

import (
	"cmp"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Config is what a Router is made of. All fields without a default are required.
type Config struct {
	Ranges    Ranges
	Peers     Peers
	Sequencer Sequencer
	Frontier  Frontier

	// ReadLatest calls read, perhaps again, with a view that is the newest state of all pieces. It fails
	// unless this node has resolved them.
	ReadLatest func(pieces []rangepb.Piece, read func(*mvcc.Latest) error) error
	// Fenced reports whether the cluster is fenced or follows another. Other nodes then read for
	// themselves, which tells them so.
	Fenced func() bool
	// NewHashSorter lets HashKV scan a large keyspace only once. Without a disk it returns nil.
	NewHashSorter func() mvcc.Sorter
	// Floors returns revisions that no GC threshold is above, apart from the compacted revision.
	Floors func() mvcc.Thresholds
	// QueryWindow returns how long a read of one range waits for others that can share its query. It must
	// not block.
	QueryWindow func() time.Duration
	// Slack returns what is left of the time allowed for a large write. A write gets that once after
	// RequestTimeout: it would be applied anyway, and its client would send it again.
	Slack func() time.Duration

	// Now is the clock of requests. It gives writes their age, by which a leader with a full link rejects them in time.
	Now func() time.Time
	// Go runs f apart from its caller, never inline, for the requests of other nodes.
	Go func(f func())
	// After calls f once, d from now, unless stopped before.
	After func(d time.Duration, f func()) (stop func())
	// NewTimer returns the timer of a caller who blocks. Unlike After, it serves many requests without an allocation.
	NewTimer func(time.Duration) *time.Timer

	// RequestTimeout ends a request on the server's side (etcd/X8). 0:
	// 7 s, etcd's default of 5 s + 2 election timeouts.
	RequestTimeout time.Duration
	// ElectionTimeout is how long a range may serve nothing before it counts as unavailable. 0: 1 s.
	ElectionTimeout time.Duration
	// MaxHeldBytes bounds the writes that ranges and S hold, in bytes of
	// requests: what they were sent and have not answered, though its client
	// may have left. Above it, a keyspace's admission rejects writes (see HasRoomFor), and
	// the router those that it has not seen, such as delegated ones. The requests that wait for
	// unavailable ranges have half as much. Lease expiries do not count as held. 0: 512 MiB.
	MaxHeldBytes int64
	// Responses bounds the memory of large responses. nil: 1 GiB.
	Responses *Responses
	// SpanKeys is how many keys the deletes of one request over several ranges may end
	// one by one: beyond, they are deletions of spans, whose cost does not depend on
	// the number of keys. 0: 4,096.
	SpanKeys int64
	// MaxPendingSpans bounds the deletions of spans that are not written out. While there are as
	// many, a request that would delete spans waits, for half of RequestTimeout at most; then the
	// answer is ErrTooManyRequests. Every read of a version looks through them all, and a
	// watcher of the last waits for all before. One request may bring as many as there
	// are ranges. Lease expiries wait only at twice as many. 0: 128.
	MaxPendingSpans int
	// DepositBytes is the size from which a range's effects are deposited. That costs the transaction a
	// commit in the range, and spares the sequencer's node three to five copies. 0: 4 KiB.
	DepositBytes int
}

// EnsureDefaults fills what is zero.
func (c *Config) EnsureDefaults() {
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 7*time.Second)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, time.Second)
	c.MaxHeldBytes = cmp.Or(c.MaxHeldBytes, 512<<20)
	c.Responses = cmp.Or(c.Responses, NewResponses(1<<30))
	c.SpanKeys = cmp.Or(c.SpanKeys, 4096)
	c.MaxPendingSpans = cmp.Or(c.MaxPendingSpans, 128)
	c.DepositBytes = cmp.Or(c.DepositBytes, 4<<10)
}
