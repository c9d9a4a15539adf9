package move

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// recentBytes bounds the events that a history keeps besides its newest batch.
	recentBytes = 1 << 20
	// eventOverhead is the memory of an event besides its keys and values.
	eventOverhead = 384
	// progressPoll is how often a source is asked about revisions without events, while somebody waits for one.
	progressPoll   = 20 * time.Millisecond
	reconnectPause = 250 * time.Millisecond
)

// history is the source's recent events, for all watchers of a tenant on one server. It watches all keys, so it knows
// exactly how far it has come. A watch of some keys would need progress notifications for that, which overtake
// events in many versions of etcd.
type history struct {
	link
	end     context.CancelFunc
	tailing sync.Once
	// backfills limits the watches for older events.
	backfills turns
	// awaiting counts the readers that wait for a revision which the source has.
	awaiting atomic.Int32

	mu sync.Mutex
	// recent is the zero value until the source has answered.
	recent run
	// unchanged ends with the next change of recent, or of the move.
	unchanged context.Context
	change    context.CancelFunc
}

// run is all events of the revisions from from to through. They are shared, and never changed.
type run struct {
	from, through int64
	events        []*mvccpb.Event
	bytes         int
}

func sizeOf(events []*mvccpb.Event) (bytes int) {
	for _, e := range events {
		bytes += 2*len(e.Kv.Key) + len(e.Kv.Value) + len(e.PrevKv.GetValue()) + eventOverhead
	}
	return bytes
}

// before counts the events below a revision.
func before(events []*mvccpb.Event, revision int64) int {
	n, _ := slices.BinarySearchFunc(events, revision, func(e *mvccpb.Event, revision int64) int { return cmp.Compare(e.Kv.ModRevision, revision) })
	return n
}

func (r *run) add(events []*mvccpb.Event, through int64) {
	r.events, r.through, r.bytes = append(r.events, events...), through, r.bytes+sizeOf(events)
}

// shrink drops the oldest revisions until the rest fits.
func (r *run) shrink(bytes int) {
	for r.bytes > bytes {
		r.from = r.events[0].Kv.ModRevision + 1
		n := before(r.events, r.from)
		r.events, r.bytes = r.events[n:], r.bytes-sizeOf(r.events[:n])
	}
	r.events = slices.Clone(r.events)
}

// compactedError is the source's compacted revision.
type compactedError int64

func (e compactedError) Error() string {
	return fmt.Sprintf("the source is compacted at revision %d", int64(e))
}

func newHistory(ctx context.Context, sourceID uint64, timeout time.Duration) *history {
	h := &history{link: link{sourceID: sourceID, connecting: newTurns(1), timeout: timeout}, backfills: newTurns(maxBackfills)}
	h.lasts, h.end = context.WithCancel(ctx)
	h.unchanged, h.change = context.WithCancel(h.lasts)
	return h
}

func (h *history) close() {
	h.end()
	h.use(nil)
	h.edit(func(r *run) { *r = run{} })
}

func (h *history) wake() { h.edit(func(*run) {}) }

func (h *history) edit(f func(*run)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f(&h.recent)
	h.change()
	h.unchanged, h.change = context.WithCancel(h.lasts)
}

// newest returns the recent events, and a context that ends when there may be others.
func (h *history) newest() (run, context.Context) {
	h.tailing.Do(func() { background.RuntimeOf(h.lasts).Go(h.tail) })
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recent, h.unchanged
}

// tail keeps recent up to date. It starts afresh with each connection, because the source may have been restored.
func (h *history) tail() {
	for h.lasts.Err() == nil {
		// Watchers wait for a source that is down, and the move's status has the reason.
		_ = h.call(h.lasts, func(t *background.Task, c *connection) error {
			defer h.drop(c)
			revision, err := h.revision(t, c)
			if err != nil {
				return err
			}
			h.edit(func(r *run) { *r = run{from: revision + 1, through: revision} })
			stream, err := c.Watch(t, revision+1)
			if err != nil {
				return err
			}
			awaited := func() bool { return h.awaiting.Load() > 0 }
			return receive(t, stream, revision+1, c.hawser, awaited, func(events []*mvccpb.Event, through int64) bool {
				h.reach(through)
				h.edit(func(r *run) {
					if r.bytes > recentBytes {
						r.shrink(recentBytes / 2)
					}
					r.add(events, through)
				})
				return true
			})
		})
		background.Sleep(h.lasts, reconnectPause)
	}
}

// receive passes whole revisions to visit, for as long as that wants more, and closes the stream. If the stream
// advances on progress notifications, it asks for them while they are awaited.
func receive(t *background.Task, stream standby.SourceStream, from int64, progresses bool, awaited func() bool,
	visit func(events []*mvccpb.Event, through int64) (more bool),
) error {
	defer stream.Close()
	patience := time.Minute
	if progresses {
		patience = progressPoll
	}
	for pending := []*mvccpb.Event(nil); ; {
		changes, err := stream.Next(t, patience)
		if err != nil {
			return err
		}
		if progresses && changes.Through == 0 && awaited() {
			stream.RequestProgress()
		}
		if pending = append(pending, changes.Events...); changes.Through < from {
			continue
		}
		from = changes.Through + 1
		n := before(pending, from)
		if !visit(pending[:n], changes.Through) {
			return nil
		}
		pending = slices.Clone(pending[n:])
	}
}

// await returns once the recent events have come up to a revision that the source has reached.
func (h *history) await(ctx context.Context, revision int64) error {
	ctx, cancel := background.WithTimeout(ctx, h.timeout)
	defer cancel()
	h.awaiting.Add(1)
	defer h.awaiting.Add(-1)
	for {
		r, unchanged := h.newest()
		if revision <= r.through {
			return nil
		}
		background.WaitFor(ctx, unchanged.Done())
		if err := cmp.Or(ctx.Err(), h.lasts.Err()); err != nil {
			return err
		}
	}
}
