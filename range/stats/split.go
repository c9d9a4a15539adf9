package stats

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// maxOrders bounds the orders that wait. The planner repeats those that are dropped.
	maxOrders = 256
	// splitTimeout is how long a split is retried, and further orders for its range are ignored.
	splitTimeout = 5 * time.Second
	// A range without a boundary is searched again once its size has changed by one part in
	// indivisibleShare, or after indivisibleTicks.
	indivisibleShare = 8
	indivisibleTicks = 600
)

// splitState is what has been tried to split a range in its current epoch.
type splitState struct {
	requested bool
	// indivisibleBytes was the size at tick indivisibleAt, when no boundary was found.
	indivisibleBytes int64
	indivisibleAt    int
	// probe is nil unless the load is being sampled. verdict is that of the last one, until a tick.
	probe        *probe
	verdict      placementpb.Indivisible
	verdictUntil int
	// trim is nil unless an order to trim is being obeyed. The last one found no cold keys, until the tick evenUntil.
	trim      *trimming
	evenUntil int
}

// SplitOrdered queues the planner's order to split a range. It does not block.
func (m *Monitor) SplitOrdered(order *placementpb.SplitOrder) {
	m.inbox.Lock()
	queued := slices.IndexFunc(m.inbox.orders, func(o *placementpb.SplitOrder) bool { return o.RangeId == order.RangeId })
	if queued >= 0 {
		m.inbox.orders[queued] = order
	} else if len(m.inbox.orders) < maxOrders {
		m.inbox.orders = append(m.inbox.orders, order)
	}
	m.inbox.Unlock()
	m.wake(false)
}

// obeyOrder executes the oldest order, and reports whether there are more.
func (m *Monitor) obeyOrder() (more bool) {
	m.inbox.Lock()
	if len(m.inbox.orders) == 0 {
		m.inbox.Unlock()
		return false
	}
	order := m.inbox.orders[0]
	m.inbox.orders = m.inbox.orders[1:]
	more = len(m.inbox.orders) > 0
	m.inbox.Unlock()

	r := m.byID[order.RangeId]
	if r == nil || r.desc.Epoch != order.Epoch || r.split.requested {
		return more
	}
	share := 0.5
	if order.LeftShare > 0 && order.LeftShare < 1 {
		share = float64(order.LeftShare)
	}
	switch {
	case len(order.Key) > 0:
		m.requestSplit(r, order.Key)
	case order.Trim:
		m.trimForOrder(r)
	case order.ByLoad:
		m.probeForOrder(r, share, order.KeepTransactions)
	default:
		if key := m.boundaryOf(r, share); key != nil {
			m.requestSplit(r, key)
		}
	}
	return more
}

// boundaryOf returns a boundary that has about a share of a range's bytes on its left, or nil.
func (m *Monitor) boundaryOf(r *replica, share float64) []byte {
	size, last := r.size.bytes, r.split.indivisibleBytes
	if !r.size.measured ||
		max(size-last, last-size) <= last/indivisibleShare && m.ticks < r.split.indivisibleAt+indivisibleTicks {
		return nil
	}
	key, err := m.boundary(r.desc.Span(), share, false)
	switch {
	case err != nil:
		m.cfg.Logger.Warn("failed to choose a split key", zap.Uint64("range", r.desc.RangeId), zap.Error(err))
	case key != nil:
		return key
	case last == 0:
		m.cfg.Logger.Info("no boundary divides a large range; if it is mostly the history of one key, compact the keyspace",
			zap.Uint64("range", r.desc.RangeId), zap.Int64("bytes", size))
	}
	r.split.indivisibleBytes, r.split.indivisibleAt = size, m.ticks
	return nil
}

func (m *Monitor) requestSplit(r *replica, key []byte) {
	epoch := r.desc.Epoch
	r.split.requested = true
	// The local replica applies the split a little after the sequencer's answer.
	cancel := m.cfg.Node.Split(key, func() { m.cfg.After(2*stepPause, func() { m.wake(true) }) })
	m.after(splitTimeout, func() {
		cancel()
		if r.desc.Epoch == epoch {
			r.split.requested = false
		}
	})
}
