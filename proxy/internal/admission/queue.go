package admission

import (
	"container/list"

	"github.com/hawser-kv/hawser/proxy/internal/fairshare"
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
}

type flowKey struct {
	Client
	tier   tier
	spared bool
}

func (r *Request) flowKey() flowKey { return flowKey{r.Client, r.tier, r.Spared} }

// branch is the root, a principal or a flow. Only those with waiting tickets exist.
type branch = fairshare.Flow[backlog]

type backlog struct {
	// tickets are those of a flow.
	tickets list.List
	// cost is the sum over all tickets below.
	cost int64
}

// head returns the ticket that the branch would serve next.
func head(b *branch) *Ticket {
	for b.Len() > 0 {
		b = b.First()
	}
	if e := b.Value.tickets.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

func (q *queue) peek() *Ticket { return head(&q.root) }

func (q *queue) push(t *Ticket) {
	if q.flows == nil {
		q.principals, q.flows = map[string]*branch{}, map[flowKey]*branch{}
	}
	key := t.flowKey()
	flow := q.flows[key]
	if flow == nil {
		principal := q.principals[key.Principal]
		if principal == nil {
			principal = q.root.Add()
			q.principals[key.Principal] = principal
		}
		flow = principal.Add()
		q.flows[key] = flow
	}
	if t.flow = flow; t.resumed {
		t.inFlow = flow.Value.tickets.PushFront(t)
	} else {
		t.inFlow = flow.Value.tickets.PushBack(t)
	}
	if t.mayExpire() {
		t.inOrder = q.arrivals.PushBack(t)
	}
	q.length++
	q.settle(flow, t.cost)
}

// pop removes the head, and charges its cost to its flow and its principal.
func (q *queue) pop() *Ticket {
	t := q.peek()
	for b := t.flow; b.Parent() != nil; b = b.Parent() {
		b.Charge()
	}
	q.remove(t)
	return t
}

func (q *queue) remove(t *Ticket) {
	flow := t.flow
	flow.Value.tickets.Remove(t.inFlow)
	if t.inOrder != nil {
		q.arrivals.Remove(t.inOrder)
	}
	t.flow, t.inFlow, t.inOrder = nil, nil, nil
	q.length--
	q.settle(flow, -t.cost)
	if flow.Value.cost == 0 {
		delete(q.flows, t.flowKey())
	}
	if flow.Parent().Value.cost == 0 {
		delete(q.principals, t.Client.Principal)
	}
	if q.length == 0 {
		q.principals, q.flows = nil, nil // a map does not shrink after a burst
	}
}

// settle restores the order after the tickets of a flow have changed by a cost.
func (q *queue) settle(b *branch, cost int64) {
	for ; b.Parent() != nil; b = b.Parent() {
		if b.Value.cost += cost; b.Value.cost == 0 {
			b.Remove()
			continue
		}
		b.SetNext(head(b).cost)
	}
	b.Value.cost += cost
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
	if flow := q.flows[r.flowKey()]; flow != nil {
		cost += flow.Value.cost
	}
	if principal := q.principals[r.Client.Principal]; principal != nil {
		cost = min(cost*int64(principal.Len()), principal.Value.cost+r.cost)
	}
	return min(cost*int64(q.root.Len()), q.root.Value.cost)
}
