package admission

import (
	"container/heap"
	"container/list"
)

// queue orders waiting tickets by self-clocked fair queueing, on two levels: between principals,
// and between the flows of a principal. A flow is first in, first out.
type queue struct {
	root       branch
	principals map[string]*branch
	flows      map[flowKey]*branch
	// arrivals has the tickets that may expire, oldest first.
	arrivals list.List
	length   int
	// sequence breaks ties in the order of arrival.
	sequence uint64
}

type flowKey struct {
	Client
	tier tier
}

// branch is the root, a principal or a flow. Only those with waiting tickets exist.
type branch struct {
	parent *branch
	index  int // in parent.children
	// start is the parent's virtual time at which the branch's next ticket begins, and finish that
	// at which it ends. The earliest finish is served first.
	start, finish int64
	sequence      uint64
	// now is the virtual time of the children.
	now      int64
	children branches
	// tickets are those of a flow.
	tickets list.List
	// cost is the sum over all tickets below.
	cost int64
}

// head returns the ticket that the branch would serve next.
func (b *branch) head() *Ticket {
	for len(b.children) > 0 {
		b = b.children[0]
	}
	if e := b.tickets.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

func (q *queue) peek() *Ticket { return q.root.head() }

func (q *queue) push(t *Ticket) {
	if q.flows == nil {
		q.principals, q.flows = map[string]*branch{}, map[flowKey]*branch{}
	}
	key := flowKey{t.Client, t.tier}
	flow := q.flows[key]
	if flow == nil {
		principal := q.principals[key.Principal]
		if principal == nil {
			principal = q.attach(&q.root)
			q.principals[key.Principal] = principal
		}
		flow = q.attach(principal)
		q.flows[key] = flow
	}
	if t.flow = flow; t.resumed {
		t.inFlow = flow.tickets.PushFront(t)
	} else {
		t.inFlow = flow.tickets.PushBack(t)
	}
	if !t.begun {
		t.inOrder = q.arrivals.PushBack(t)
	}
	q.length++
	q.settle(flow, t.cost)
}

func (q *queue) attach(parent *branch) *branch {
	q.sequence++
	b := &branch{parent: parent, start: parent.now, sequence: q.sequence}
	heap.Push(&parent.children, b)
	return b
}

// pop removes the head, and charges its cost to its flow and its principal.
func (q *queue) pop() *Ticket {
	t := q.peek()
	for b := t.flow; b.parent != nil; b = b.parent {
		q.sequence++
		b.start, b.sequence, b.parent.now = b.finish, q.sequence, max(b.parent.now, b.finish)
	}
	q.remove(t)
	return t
}

func (q *queue) remove(t *Ticket) {
	flow := t.flow
	flow.tickets.Remove(t.inFlow)
	if t.inOrder != nil {
		q.arrivals.Remove(t.inOrder)
	}
	t.flow, t.inFlow, t.inOrder = nil, nil, nil
	q.length--
	q.settle(flow, -t.cost)
	if flow.cost == 0 {
		delete(q.flows, flowKey{t.Client, t.tier})
	}
	if flow.parent.cost == 0 {
		delete(q.principals, t.Client.Principal)
	}
	if q.length == 0 {
		q.principals, q.flows = nil, nil // a map does not shrink after a burst
	}
}

// settle restores the order after the tickets of a flow have changed by a cost.
func (q *queue) settle(b *branch, cost int64) {
	for ; b.parent != nil; b = b.parent {
		if b.cost += cost; b.cost == 0 {
			heap.Remove(&b.parent.children, b.index)
			continue
		}
		b.finish = b.start + b.head().cost
		heap.Fix(&b.parent.children, b.index)
	}
	b.cost += cost
}

// oldest returns the ticket that may expire and has waited longest, or nil.
func (q *queue) oldest() *Ticket {
	if e := q.arrivals.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

// ahead returns at most how much cost is served before a new request, if all flows stay backlogged.
func (q *queue) ahead(r *Request) int64 {
	cost := r.cost
	if flow := q.flows[flowKey{r.Client, r.tier}]; flow != nil {
		cost += flow.cost
	}
	if principal := q.principals[r.Client.Principal]; principal != nil {
		cost = min(cost*int64(len(principal.children)), principal.cost+r.cost)
	}
	return min(cost*int64(len(q.root.children)), q.root.cost)
}

type branches []*branch

func (h branches) Len() int { return len(h) }

func (h branches) Less(i, j int) bool {
	if h[i].finish != h[j].finish {
		return h[i].finish < h[j].finish
	}
	return h[i].sequence < h[j].sequence
}

func (h branches) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *branches) Push(x any) {
	b := x.(*branch)
	b.index, *h = len(*h), append(*h, b)
}

func (h *branches) Pop() any {
	last := len(*h) - 1
	b := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return b
}
