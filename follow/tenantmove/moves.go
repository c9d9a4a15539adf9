// Package tenantmove moves a live cluster into a tenant of this one (R19, DESIGN.md). It gives package follow a Target
// and Rules for a closed tenant, and runs a follower task for each open move. proxy/move serves the tenant's clients
// meanwhile.
//
// It never writes to a tenant after a failed write, or changes a copy that contradicts its snapshot.
package tenantmove

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// tenantPageKeys keeps the comparisons of many tenants small.
const tenantPageKeys = 1024

// bytesPerMove is the window of a move's stream, its queue, and the batch that it writes.
const bytesPerMove = 3 << 20

// Moves is a node's part in the moves into tenants (R19). Each has its own state, follower task and Admin, which
// work as a cluster's do. It is safe for concurrent use.
type Moves struct {
	cfg  follow.Config
	node *Node
	// changed wakes the task that starts the followers.
	changed background.Signal

	mu     sync.Mutex
	states tenancy.MoveStates
	// followers are those whose task runs.
	followers map[uint64]*tenantFollower
	// starting has the tenant of each start that is under way on this node.
	starting []uint64
}

type tenantFollower struct {
	*follow.Follower
	move *move
	// ended is set once it gets no more cuts.
	ended atomic.Bool
}

// New takes the configuration of the cluster's own follower. It starts nothing.
func New(cfg follow.Config, node *Node) *Moves {
	return &Moves{cfg: cfg, node: node, states: tenancy.MoveStates{}, followers: map[uint64]*tenantFollower{}}
}

// Cut takes the next cut of the node's subscription, after the copy of the auth state has. It returns the tenants
// whose states or imports may have changed.
func (m *Moves) Cut(cut *placementpb.Cut) (changed []uint64) {
	if !cut.First && cut.Auth == nil && len(cut.AuthChanges) == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if cut.First || cut.Auth != nil {
		changed = slices.Sorted(maps.Keys(m.states))
	}
	if cut.First {
		m.states = tenancy.MoveStates{}
	}
	for _, state := range cut.Moves {
		changed, m.states[state.Tenant] = append(changed, state.Tenant), state
	}
	for _, change := range cut.AuthChanges {
		if tenant, _ := m.states.Apply(change); tenant != 0 {
			changed = append(changed, tenant)
		}
	}
	for _, tenant := range changed {
		switch state, f := m.states[tenant], m.followers[tenant]; {
		case f != nil: // Without a state the tenant is gone, and its id is never used again.
			f.Cluster.Cut(&placementpb.Cut{Follow: cmp.Or(state, &placementpb.FollowState{Version: f.Cluster.State().GetVersion()})})
		case state.ReadOnly():
			m.changed.Notify()
		}
	}
	return changed
}

// State returns this node's copy of a tenant's state, which is immutable and may be nil.
func (m *Moves) State(tenant uint64) *placementpb.FollowState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.states[tenant]
}

// reserve counts a tenant's move as open until release is called, or refuses a new one that lacks memory.
func (m *Moves) reserve(tenant uint64) (release func(), _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	open := map[uint64]bool{}
	for _, id := range m.starting {
		open[id] = true
	}
	for id, state := range m.states {
		if state.ReadOnly() {
			open[id] = true
		}
	}
	if limit := m.cfg.MoveBytes; limit > 0 && !open[tenant] && int64(len(open)) >= limit/bytesPerMove {
		return nil, errkind.Refuse("the memory limit allows no more open moves than %d; promote or abandon one first, or raise --memory-limit-bytes", limit/bytesPerMove)
	}
	m.starting = append(m.starting, tenant)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		i := slices.Index(m.starting, tenant)
		m.starting = slices.Delete(m.starting, i, i+1)
	}, nil
}

// Start starts a member's follower tasks, with the options of the cluster's. A tenant has one while its move is open.
func (m *Moves) Start(g *background.Group, opts follow.Options) {
	if opts.NoTasks {
		return
	}
	opts.PageKeys = cmp.Or(opts.PageKeys, tenantPageKeys)
	g.Go(func(t *background.Task) {
		for running := true; running; running = t.Wait(&m.changed, background.Forever) {
			for _, f := range m.newFollowers(opts) {
				g.Go(func(t *background.Task) { m.follow(t, f) })
			}
		}
	})
}

// newFollowers adds and returns one for each open move that has none.
func (m *Moves) newFollowers(opts follow.Options) (added []*tenantFollower) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, tenant := range m.node.Users().Tenants().All() {
		if state := m.states[tenant.Id]; state.ReadOnly() && m.followers[tenant.Id] == nil {
			g := &move{m.node, tenant.Id, m}
			cfg := m.configOf(tenant)
			cfg.Options = opts
			f := &tenantFollower{Follower: follow.NewFollower(cfg, g.newCopy), move: g}
			m.followers[tenant.Id] = f
			added = append(added, f)
			f.Cluster.Cut(&placementpb.Cut{Follow: state})
		}
	}
	return added
}

// follow runs a follower and its guard until the move ends. A move that has begun meanwhile then gets a new one.
func (m *Moves) follow(t *background.Task, f *tenantFollower) {
	t.Group().Go(f.guard)
	for state := f.Cluster.State(); !t.Stopped() && state.GetMode() != modeNone; state = f.Cluster.State() {
		f.Step(t, state)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.followers, f.move.id)
	f.ended.Store(true)
	m.changed.Notify()
}

// configOf returns the cluster's configuration, with a tenant's follow state.
func (m *Moves) configOf(tenant *placementpb.Tenant) follow.Config {
	cfg := m.cfg
	cfg.Cluster, cfg.Logger = m.node.State(tenant.Id), m.cfg.Logger.With(zap.String("tenant", tenant.Name))
	cfg.Leads = func() bool { return m.cfg.Leads() && !m.cfg.Cluster.State().ReadOnly() }
	return cfg
}

// Admin returns the Admin of a tenant, for one request. Its Stop abandons the move, and leaves the tenant closed. It
// cannot fence.
func (m *Moves) Admin(t *background.Task, name string) (*follow.Admin, error) {
	cluster, err := m.cfg.Cluster.Read(t) // The node then knows the tenant.
	if err != nil {
		return nil, err
	}
	tenant := m.node.Users().Tenants().ByName(name)
	switch {
	case tenant == nil:
		return nil, &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_NOT_FOUND, Message: fmt.Sprintf("tenant %.80q does not exist", name)}
	case tenant.Removing:
		return nil, errkind.Refuse("tenant %q is being removed", name)
	case cluster.State.ReadOnly():
		return nil, errkind.Refuse("this cluster is itself a follower or fenced; see `hawser follow status`")
	}
	cfg := m.configOf(tenant)
	cfg.Cluster.Cut(&placementpb.Cut{Follow: m.State(tenant.Id)})
	return follow.NewAdminWithRules(cfg, tenantRules{&cfg, &move{m.node, tenant.Id, m}}), nil
}
