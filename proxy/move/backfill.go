package move

import (
	"bytes"
	"context"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// A backfill ends once it has backfillBytes of events. maxBackfills read from one source at a time.
	backfillBytes, maxBackfills = 2 << 20, 16
	// maxSeparate watchers of a stream get a backfill each. More share one, of the interval that covers them all.
	maxSeparate = 8
)

// backfill reads events that are older than the recent ones, for some watchers of one stream. etcd reads its history
// once for each thousand revisions that a watch gets, so it watches only their keys if the source allows that.
type backfill struct {
	// byKey has the watchers. It does not change, and the goroutine uses none of their fields.
	byKey    spans.Tree[*watcher]
	watchers []*watcher
	// start and end cover their keys. A nil end is that of the keyspace.
	start, end []byte

	// wake is called when done is closed. The fields below are set by then.
	wake atomic.Pointer[context.CancelFunc]
	done chan struct{}
	// found has only the watchers' events. With an error it is empty, and compactedError is the only one that passes.
	found run
	err   error
}

// startBackfill begins to read for watchers, until ctx ends.
func (h *history) startBackfill(ctx context.Context, watchers []*watcher) *backfill {
	first := watchers[0]
	b := &backfill{watchers: watchers, start: first.start, end: first.end, found: run{from: first.from}, done: make(chan struct{})}
	for _, w := range watchers {
		b.byKey.Set(w.start, w.end, uint64(w.id), w)
		b.found.from = min(b.found.from, w.from)
		if bytes.Compare(w.start, b.start) < 0 {
			b.start = w.start
		}
		if b.end != nil && (w.end == nil || bytes.Compare(w.end, b.end) > 0) {
			b.end = w.end
		}
	}
	background.RuntimeOf(ctx).Go(func() {
		b.err = b.read(ctx, h)
		close(b.done)
		if wake := b.wake.Load(); wake != nil {
			(*wake)()
		}
	})
	return b
}

func (b *backfill) finished() bool { return background.Closed(b.done) }

// until returns a context that ends with another, or with the backfill. It ends the one that it has returned before.
func (b *backfill) until(other context.Context) context.Context {
	ctx, wake := context.WithCancel(other)
	if earlier := b.wake.Swap(&wake); earlier != nil {
		(*earlier)()
	}
	if b.finished() {
		wake()
	}
	return ctx
}

// read fills found until it is large, or has reached the recent events. After a timeout it keeps what it has.
func (b *backfill) read(ctx context.Context, h *history) error {
	end, err := h.backfills.Take(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := background.WithTimeout(ctx, h.timeout)
	defer cancel()
	from := b.found.from
	b.found.through = max(from-1, 1) // Revision 1 has no event.
	err = h.call(ctx, func(t *background.Task, c *connection) error {
		switch compacted, err := c.Compacted(t, from); {
		case err != nil:
			return err
		case compacted > from:
			return compactedError(compacted)
		case b.found.through >= from:
			return nil
		}
		stream, err := b.watch(t, c)
		if err != nil {
			return err
		}
		return receive(t, stream, from, c.ordered, func() bool { return true }, func(events []*mvccpb.Event, through int64) bool {
			b.found.add(b.watched(events), through)
			recent, _ := h.newest()
			return through+1 < recent.from && b.found.bytes < backfillBytes
		})
	})
	if err != nil && b.found.through >= max(from, 2) {
		return nil
	}
	return err
}

func (b *backfill) watch(t *background.Task, c *connection) (standby.SourceStream, error) {
	if !c.ordered {
		return c.Watch(t, b.found.from)
	}
	if b.end == nil {
		return c.WatchKeys(t, b.start, []byte{0}, b.found.from)
	}
	return c.WatchKeys(t, b.start, b.end, b.found.from)
}

func (b *backfill) watched(events []*mvccpb.Event) (kept []*mvccpb.Event) {
	for _, e := range events {
		wanted := false
		if b.byKey.Stab(e.Kv.Key, func(*watcher) { wanted = true }); wanted {
			kept = append(kept, e)
		}
	}
	return kept
}
