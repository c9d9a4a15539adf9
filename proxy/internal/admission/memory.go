package admission

// freeWeight lets a lane hold that many times the free bytes. One connection alone can then use about
// three quarters of the limit.
const freeWeight = 12

// keptPart divides the limit into the bytes that one principal cannot take, except for a quarter in a lane
// where it has no more. Beside others, it gets only a third of what is left of the last quarter, so
// several principals also leave some. One that holds nothing needs only free bytes.
const keptPart = 16

// smallPart divides the limit into the bytes that bulk writes and lists leave to small requests.
const smallPart = 7

// memory divides the bytes of waiting and running requests by dynamic thresholds: the more a lane,
// a principal and a connection hold, the more must be free for their next request. So some room
// always remains for whoever holds less. The parts that are kept for others do not count as free. A
// fixed cap in their place would reject a principal's quiet connections along with its busy ones.
type memory struct {
	limit, held int64
	principals  map[string]int64
	lanes       [laneCount]account
}

type account struct {
	held        int64
	principals  map[string]int64
	connections map[Client]int64
}

// admits reports whether there is room for a request.
func (m *memory) admits(r *Request) bool {
	a := &m.lanes[r.lane]
	own, free := m.principals[r.Client.Principal]+r.bytes, m.limit-m.held-r.bytes
	kept := m.limit / keptPart
	switch {
	case m.held == 0:
		return true
	case free < kept/4 && m.held-own > kept && own > max(r.bytes, free/2):
		return false
	case own <= kept/2 || own == r.bytes:
		return free >= 0
	}
	if a.principals[r.Client.Principal]+r.bytes > kept/4 {
		free -= kept
		if r.cost >= bulkCost {
			free -= m.limit / smallPart
		}
	}
	return freeWeight*free-a.held >= a.principals[r.Client.Principal]/2+a.connections[r.Client]
}

// add counts a request's bytes, which are negative when it ends. A nil budget counts nothing.
func (m *memory) add(r *Request, bytes int64) {
	if m == nil {
		return
	}
	a := &m.lanes[r.lane]
	if a.principals == nil {
		a.principals, a.connections = map[string]int64{}, map[Client]int64{}
	}
	if m.principals == nil {
		m.principals = map[string]int64{}
	}
	addTo(m.principals, r.Client.Principal, bytes)
	m.held, a.held = m.held+bytes, a.held+bytes
	addTo(a.principals, r.Client.Principal, bytes)
	addTo(a.connections, r.Client, bytes)
}

func addTo[K comparable](held map[K]int64, key K, bytes int64) {
	if sum := held[key] + bytes; sum != 0 {
		held[key] = sum
	} else {
		delete(held, key)
	}
}

// budgetFor returns the budget that has room for a request, or nil if it needs none.
func (c *Controller) budgetFor(r *Request) (_ *memory, full bool) {
	switch {
	case r.bytes == 0 || r.Origin == InProcess:
		return nil, false
	case r.Origin == Local && c.local.admits(r):
		return &c.local, false
	case c.memory.admits(r):
		return &c.memory, false
	case c.mayUseReserve(r) && c.reserve.admits(r):
		return &c.reserve, false
	}
	return nil, true
}

// mayUseReserve reports whether a request is spared, or a small write that other lanes have crowded
// out. Those writes leave half of the reserve.
func (c *Controller) mayUseReserve(r *Request) bool {
	crowdedOut := r.lane == Write && c.memory.lanes[Write].held < c.memory.limit/3
	return r.Spared || crowdedOut && c.reserve.held < c.reserve.limit/2
}

// Reserve counts the memory of a request that waits for something else before it asks for admission.
// It takes no place in a window. The caller calls release once. The error is ErrOverloaded.
func (c *Controller) Reserve(r Request) (release func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	budget, full := c.budgetFor(&r)
	if full {
		c.lanes[r.lane].stats.Rejected++
		return nil, ErrMemoryFull
	}
	budget.add(&r, r.bytes)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		budget.add(&r, -r.bytes)
	}, nil
}
