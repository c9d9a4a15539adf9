package admission

import "github.com/hawser-kv/hawser/mvcc"

// localFactor is the memory of Local requests, as a multiple of Config.MaxBytes.
const localFactor = 8

// Small requests that find no other memory may use burstFactor times Config.MaxBytes, up to maxBurstBytes, while the
// process can spare it. One is small if it holds at most smallBytes.
const burstFactor, maxBurstBytes, smallBytes = 4, 256 << 20, requestBytes + 4<<10

// freeWeight lets a lane hold that many times the free bytes. One connection alone can then use about
// three quarters of the limit.
const freeWeight = 12

// keptPart divides the limit into the bytes that one principal cannot take, except for a quarter in a lane
// where it has no more. Beside others, it gets only a third of what is left of the last quarter, so
// several principals also leave some. One that holds nothing needs only free bytes.
const keptPart = 16

// smallPart divides the limit into the bytes that bulk writes and lists leave to small requests.
const smallPart = 7

// bodyPart divides the limit into the most that one body counts. So a lone body of any size finds room and
// leaves some to others, and no second one can grow as large.
const bodyPart = 2

// memory divides the bytes of waiting and running requests by dynamic thresholds: the more a lane,
// a principal and a connection hold, the more must be free for their next request. So some room
// always remains for whoever holds less. The parts that are kept for others do not count as free. A
// fixed cap in their place would reject a principal's quiet connections along with its busy ones.
type memory struct {
	limit      int64
	principals Ledger[string]
	lanes      [laneCount]account
}

type account struct {
	principals  Ledger[string]
	connections Ledger[mvcc.Client]
}

// admits reports whether there is room for a request.
func (m *memory) admits(r *Request) bool {
	a, held := &m.lanes[r.lane], m.principals.Total()
	own, free := m.principals.Of(r.Client.Principal)+r.bytes, m.limit-held-r.bytes
	kept := m.limit / keptPart
	switch {
	case held == 0:
		return true
	case free < kept/4 && held-own > kept && own > max(r.bytes, free/2):
		return false
	case own <= kept/2 || own == r.bytes:
		return free >= 0
	}
	inLane := a.principals.Of(r.Client.Principal)
	if inLane+r.bytes > kept/4 {
		free -= kept
		if r.cost >= bulkCost {
			free -= m.limit / smallPart
		}
	}
	return freeWeight*free-a.principals.Total() >= inLane/2+a.connections.Of(r.Client)
}

// add counts a request's bytes, which are negative when it ends. A nil budget counts nothing.
func (m *memory) add(r *Request, bytes int64) {
	if m != nil {
		m.principals.Add(r.Client.Principal, bytes)
		m.lanes[r.lane].principals.Add(r.Client.Principal, bytes)
		m.lanes[r.lane].connections.Add(r.Client, bytes)
	}
}

// budgetFor returns the budget that has room for a request, or nil if it needs none. The error is ErrMemoryFull.
func (c *Controller) budgetFor(r *Request) (*memory, error) {
	switch {
	case r.bytes == 0 || r.Origin == InProcess:
		return nil, nil
	case r.Origin == Local && c.local.admits(r):
		return &c.local, nil
	case c.memory.admits(r):
		return &c.memory, nil
	case c.mayUseReserve(r) && c.reserve.admits(r):
		return &c.reserve, nil
	case r.body == 0 && r.bytes <= smallBytes && c.burst.admits(r) && c.cfg.HasSpareMemory():
		return &c.burst, nil
	}
	return nil, ErrMemoryFull
}

// mayUseReserve reports whether a request is spared, or a small write that other lanes have crowded
// out. Those writes leave half of the reserve.
func (c *Controller) mayUseReserve(r *Request) bool {
	crowdedOut := r.lane == Write && c.memory.lanes[Write].principals.Total() < c.memory.limit/3
	return r.Spared || crowdedOut && c.reserve.principals.Total() < c.reserve.limit/2
}

// Reserve counts the memory of a request that waits for something else before it asks for admission.
// It takes no place in a window. The caller calls release once. The error is ErrOverloaded.
func (c *Controller) Reserve(r Request) (release func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if excess := r.body - c.memory.limit/bodyPart; excess > 0 {
		r.bytes = max(r.bytes-excess, 0)
	}
	budget, err := c.budgetFor(&r)
	if err != nil {
		c.lanes[r.lane].stats.Rejected++
		return nil, err
	}
	budget.add(&r, r.bytes)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		budget.add(&r, -r.bytes)
	}, nil
}
