// Package move is a server's part in the live moves into tenants (R19). While a tenant is closed, its source answers
// its clients, and feeds their watchers until the tenant's own history takes over.
//
//   - moves.go has the state of each move, and a standby.Gate for it.
//   - gates.go decides which calls go to the source, and gates_keys.go and gates_calls.go apply that to each service.
//     reads.go answers reads of the source's revisions after the switch.
//   - watchrelay.go wraps a Watch stream. stream.go serves its relayed watchers from the source's recent events
//     (history.go) and from older ones (backfill.go), over the connection in source.go.
//
// It must never forward a call that it has not checked, trust the progress notifications of an old etcd, or let a
// watcher continue that has missed an event.
package move

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// grace is how long after a promotion the fenced source still serves its own revisions. A client may have
// been told one just before, and go on to watch from it or to read its next page.
const grace = time.Minute

// Moves has a server's moves, by tenant id. It is safe for concurrent use.
type Moves struct {
	// Timeout is the request timeout.
	Timeout time.Duration
	// Stopping is closed when the server stops.
	Stopping <-chan struct{}
	// Context has the runtime of the moves' own work.
	Context context.Context

	byTenant sync.Map
	count    atomic.Int32
}

// Dialer opens a server's connections to a source.
type Dialer struct {
	// Members returns those for forwarded calls, and Source that for watchers, with previous values.
	Members func(*adminpb.FollowSource) (_ []standby.Member, closeAll func(), _ error)
	Source  func(*adminpb.FollowSource) (standby.Reader, error)
}

// Any reports whether some tenant has a move.
func (all *Moves) Any() bool { return all.count.Load() > 0 }

// Of returns a tenant's move, until the grace after its promotion is over, or nil.
func (all *Moves) Of(tenant uint64) *Move {
	if !all.Any() {
		return nil
	}
	found, _ := all.byTenant.Load(tenant)
	m, _ := found.(*Move)
	return m
}

// Covering returns the move of a tenant, which may be nil, if that forwards or has just been promoted.
func (all *Moves) Covering(t *placementpb.Tenant) *Move {
	if t == nil {
		return nil
	}
	if m := all.Of(t.Id); m != nil && m.Covers(t) {
		return m
	}
	return nil
}

// State is that of a tenant's move. The zero value is none.
type State struct {
	// ID differs between the moves of one tenant. SourceID is the cluster that Dial must lead to.
	ID, SourceID uint64
	// Source is nil unless requests are forwarded. Dial opens the same source.
	Source *standby.Source
	Dial   func() (standby.Reader, error)
	// Copied is a revision that the source has had.
	Copied int64
	// Held is set while a promotion holds requests.
	Held bool
	// Switch is nil until the promotion.
	Switch *Switch
}

// Switch is where a promotion has joined the two histories.
type Switch struct {
	// Final is the source's last revision, and First the tenant's first.
	Final, First int64
	// Cutover is nil if the tenant has given its keys new mod revisions.
	Cutover *placementpb.Cutover
}

// Set takes the states in order, before the server learns of any revision that was written under them.
func (all *Moves) Set(tenant uint64, s State) {
	m := all.Of(tenant)
	switch {
	case m == nil:
	case m.id != s.ID || s.Source == nil && s.Switch == nil:
		all.byTenant.Delete(tenant)
		m.Gate.Set(standby.State{})
		m.history.close()
		m = nil
	case s.Switch != nil && m.Switch() == nil:
		m.switched.Store(s.Switch)
		m.Gate.Set(standby.State{})
		m.history.wake()
		background.RuntimeOf(all.Context).After(grace, m.history.close)
	}
	if s.Source == nil {
		return
	}
	if m == nil {
		m = all.begin(tenant, s)
		defer all.byTenant.Store(tenant, m)
	}
	if m.Gate.State().Source != s.Source {
		m.history.use(s.Dial)
	}
	m.history.reach(s.Copied)
	next := standby.State{Mode: standby.Following, Source: s.Source}
	if s.Held {
		next.Mode = standby.Promoting
	}
	m.Gate.Set(next)
}

func (all *Moves) begin(tenant uint64, s State) *Move {
	m := &Move{
		id: s.ID, Gate: standby.New(standby.Config{Cluster: confirmed{}, Timeout: all.Timeout}), history: newHistory(all.Context, s.SourceID, all.Timeout),
		lists: newTurns(maxLists),
	}
	all.count.Add(1)
	background.RuntimeOf(all.Context).Go(func() {
		defer all.count.Add(-1)
		if background.WaitFor(m.history.lasts, all.Stopping) {
			m.history.close()
		}
		all.byTenant.CompareAndDelete(tenant, m)
	})
	return m
}

// confirmed is the cluster of a tenant's gate. The server confirms its state before a request enters the gate, and
// never waits for the copy.
type confirmed struct{ standby.Cluster }

func (confirmed) Confirm(context.Context) error { return nil }

// maxLists bounds the lists of one tenant that are on their way from the source, and so in no budget yet.
const maxLists = 8

// Move is one move on one server.
type Move struct {
	// Gate is Primary once the move has ended. Unless it was promoted, the tenant is closed then.
	Gate *standby.Gate

	history  *history
	lists    turns
	id       uint64
	switched atomic.Pointer[Switch]
}

// BeginList waits until another list may be fetched from the source.
func (m *Move) BeginList(ctx context.Context) (end func(), _ error) { return m.lists.Take(ctx) }

// Switch returns nil until the promotion, and for no move.
func (m *Move) Switch() *Switch {
	if m == nil {
		return nil
	}
	return m.switched.Load()
}

// Covers reports whether a tenant is still what the clients of this move have known.
func (m *Move) Covers(t *placementpb.Tenant) bool {
	if s := m.Switch(); s != nil {
		// The caller's copy of the tenant may be from just before the switch.
		return t.Created < s.First || t.Created == s.First && t.Import == nil
	}
	return m.history.lasts.Err() == nil
}

// turns limits concurrent work. It holds the turns that are free.
type turns chan struct{}

func newTurns(n int) turns {
	t := make(turns, n)
	for range n {
		t <- struct{}{}
	}
	return t
}

// Take waits for a turn.
func (t turns) Take(ctx context.Context) (end func(), _ error) {
	if !background.WaitFor(ctx, t) {
		return nil, ctx.Err()
	}
	return func() { t <- struct{}{} }, nil
}
