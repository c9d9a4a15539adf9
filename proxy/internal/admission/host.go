package admission

import "container/list"

// Origin says where a request to an embedded server comes from. The program that embeds the server,
// its host, expects bursts to wait as they do in etcd.
type Origin uint8

const (
	// Remote is a client on another machine, and every client of a server that is not embedded.
	Remote Origin = iota
	// Local may be the host or another program. Its requests wait without a time limit, within
	// localFactor times the usual memory.
	Local
	// InProcess is the host. Its requests are never rejected, because the memory is its own.
	InProcess
)

const (
	localFactor = 8
	// hostWrites is how many small writes of the host may be under way. A range's leader holds 5,000.
	hostWrites = 2048
	// minHostWrites may be under way however slow the node is. They fill the lowest window.
	minHostWrites = 256
)

// hostLimit bounds the cost of the writes that the host has in a lane, stuck ones included, so that
// neither the router nor a range's leader rejects them, and none times out on a slow machine. The rest
// wait outside the lane's queue, where they delay no other client. The zero value bounds nothing.
type hostLimit struct {
	cost, maxCost int64
	parked        list.List
}

func (h *hostLimit) covers(t *Ticket) bool { return h.maxCost > 0 && t.Origin != Remote && !t.Spared }

// isFull reports whether the host has as much in the lane as that has lately served, which is linkLimit.served.
func (h *hostLimit) isFull(served float64) bool {
	return h.cost >= min(max(int64(served), minHostWrites*requestCost), h.maxCost)
}

// enter reports whether a ticket may go on to the lane, and otherwise parks it.
func (h *hostLimit) enter(t *Ticket, served float64) bool {
	switch {
	case !h.covers(t):
		return true
	case h.isFull(served):
		t.parked = h.parked.PushBack(t)
		return false
	}
	h.cost += t.cost
	return true
}

// leave forgets a ticket that ends, and moves the parked ones that now fit to the queue.
func (h *hostLimit) leave(t *Ticket, q *queue, served float64) {
	switch {
	case t.parked != nil:
		h.parked.Remove(t.parked)
	case h.covers(t):
		h.cost -= t.cost
	}
	for h.parked.Len() > 0 && !h.isFull(served) {
		next := h.parked.Remove(h.parked.Front()).(*Ticket)
		next.parked = nil
		h.cost += next.cost
		q.push(next)
	}
}
