package admission

// freeWeight lets a lane hold that many times the free bytes. One client alone can then use three
// quarters of the limit.
const freeWeight = 8

// keptPart divides the limit into the bytes that one principal cannot take, except for a quarter in a lane
// where it has no more. Beside others, it gets only a third of what is left of the last quarter, so
// several principals also leave some. One that holds nothing needs only free bytes.
const keptPart = 16

// memory divides the bytes of waiting and running requests by dynamic thresholds: the more a lane,
// a principal and a connection hold, the more must be free for their next request. So some room
// always remains for whoever holds less. A principal that fills several lanes could still take all, so
// the last part is kept for those that hold little.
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
	switch kept := m.limit / keptPart; {
	case m.held == 0:
		return true
	case own > m.limit-kept && a.principals[r.Client.Principal]+r.bytes > kept/4:
		return false
	case free < kept/4 && m.held-own > kept && own > max(r.bytes, free/2):
		return false
	case own <= kept/2 || own == r.bytes:
		return free >= 0
	}
	return freeWeight*free-a.held >= a.principals[r.Client.Principal]/2+a.connections[r.Client]
}

// add counts a request's bytes, which are negative when it ends.
func (m *memory) add(r *Request, bytes int64) {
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

// Reserve counts the memory of a request that waits for something else before it asks for admission.
// It takes no place in a window. The caller calls release once. The error is ErrOverloaded.
func (c *Controller) Reserve(r Request) (release func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.memory.admits(&r) {
		c.lanes[r.lane].stats.Rejected++
		return nil, ErrMemoryFull
	}
	c.memory.add(&r, r.bytes)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.memory.add(&r, -r.bytes)
	}, nil
}
