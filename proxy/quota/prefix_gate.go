package quota

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

var (
	// ErrPrefixFull rejects a request whose puts do not fit into a quota.
	ErrPrefixFull = errors.New("the quota of a prefix is used up")
	// ErrBusy rejects a request that would have to wait behind too many others.
	ErrBusy = errors.New("too many requests wait for the measurement of a prefix")
)

const (
	// sweepInterval separates the measurements of all quotas, which show other servers' writes.
	sweepInterval = time.Second
	// reportInterval separates the exact sweeps for metrics, unless they would take more than one
	// part in reportShare of the time.
	reportInterval, reportShare = 15 * time.Second, 20
	// The pause after a measurement for one account is as long as it took, within these bounds.
	minPause, maxPause = time.Millisecond, 250 * time.Millisecond
	// maxWaiting bounds the queue of one account. The callers of Wait bound its memory.
	maxWaiting = 4096
	// ambiguousFor is how long a request with an ambiguous result is taken to be in flight.
	ambiguousFor = 2 * time.Second
)

// PrefixGate admits the puts of one server's clients. It is safe for concurrent use.
type PrefixGate struct {
	meters *usage.Cluster
	read   func(_ *mvcc.Request, exec func(func()), done func(*mvcc.Result, error)) (cancel func())
	// ofHistory says that the quotas are those of the tenants' history. Only Cut uses tenants, whose quotas it then has.
	ofHistory bool
	tenants   *placementpb.TenantSet

	table atomic.Pointer[table]
	// revision is that of the last cut.
	revision atomic.Int64
	group    atomic.Pointer[background.Group]
	changed  background.Signal
}

// table has an account for each quota of a policy. It is immutable, and nil without quotas.
type table struct {
	policy   *placementpb.Policy
	accounts []*account
}

// NewPrefixGate returns the gate of the prefix quotas. read starts a linearizable read of one key.
func NewPrefixGate(meters *usage.Cluster, read func(_ *mvcc.Request, exec func(func()), done func(*mvcc.Result, error)) (cancel func())) *PrefixGate {
	return &PrefixGate{meters: meters, read: read}
}

// HasQuotas reports whether there is any quota.
func (g *PrefixGate) HasQuotas() bool { return g.table.Load() != nil }

// Cut takes the cuts of the sequencer, one at a time, after the copy of the auth state has.
func (g *PrefixGate) Cut(cut *placementpb.Cut) {
	g.revision.Store(cut.Revision)
	if g.ofHistory {
		g.followTenants()
	} else if cut.First || cut.Policy != nil {
		g.setPolicy(cut.Policy)
	}
}

// setPolicy replaces the quotas. Those that stay keep their accounts.
func (g *PrefixGate) setPolicy(policy *placementpb.Policy) {
	var old table
	if t := g.table.Load(); t != nil {
		old = *t
	}
	var next *table
	if len(policy.GetQuotas()) > 0 {
		next = &table{policy: policy}
	}
	for _, q := range policy.GetQuotas() {
		var a *account
		if at, found := old.policy.FindQuota(q.Prefix); found {
			a = old.accounts[at]
		} else {
			a = &account{prefix: q.Prefix}
		}
		a.setQuota(usage.Amount{Bytes: q.GetBytes(), Keys: q.GetKeys()})
		next.accounts = append(next.accounts, a)
	}
	g.table.Store(next)
	for _, a := range old.accounts {
		if _, found := policy.FindQuota(a.prefix); !found {
			a.setQuota(usage.Amount{})
		}
	}
	g.changed.Notify()
}

// refresh measures for one account while it has a reason to. Each has its own task, so that a large
// or unavailable prefix delays no other.
func (g *PrefixGate) refresh(t *background.Task, a *account) {
	backoff := minPause
	for again := true; again; {
		began := t.Now()
		g.measure(t, []*account{a}, false)
		if !t.Sleep(min(max(t.Now().Sub(began), backoff), maxPause)) {
			return
		}
		a.mu.Lock()
		if backoff = expbackoff.NextPause(backoff, minPause, maxPause); len(a.waiting) == 0 || a.waiting[0].after+2 > a.begun {
			backoff = minPause // the queue moves
		}
		again = a.wantsRefresh()
		a.refreshing = again
		a.mu.Unlock()
	}
}

// measure measures accounts together. The result is nil for those that could not be measured, or
// only estimated.
func (g *PrefixGate) measure(t *background.Task, accounts []*account, exact bool) (results []*usage.Use) {
	targets, begun := make([]usage.Target, len(accounts)), make([]measurement, len(accounts))
	for i, a := range accounts {
		begun[i] = a.begin(exact || g.ofHistory)
		targets[i] = usage.Target{Prefix: a.prefix, Exact: begun[i].exact, Ranges: &a.ranges}
	}
	if g.ofHistory {
		results = g.meters.Exceeded(t, targets)
	} else {
		results = g.meters.Live(t, targets)
	}
	for i, used := range results {
		if used == nil {
			continue
		}
		if accounts[i].measured(begun[i], *used); used.Estimated {
			results[i] = nil
		}
	}
	return results
}

// Start starts the task that measures all quotas. reports says whether this server exports their use.
func (g *PrefixGate) Start(group *background.Group, reports func() bool) {
	g.group.Store(group)
	group.Go(func(t *background.Task) {
		var swept *table
		var sweptAt, reportedAt int64
		var nextReport time.Time
		for pause := time.Duration(0); t.Wait(&g.changed, pause); {
			current, revision, began := g.table.Load(), g.revision.Load(), t.Now()
			if pause = sweepInterval; current == nil {
				pause = background.Forever
				continue
			}
			exact := reports() && (current != swept || revision != reportedAt && !began.Before(nextReport))
			if current == swept && revision == sweptAt && !exact {
				continue
			}
			if swept, sweptAt = current, revision; slices.Contains(g.measure(t, current.accounts, exact), nil) {
				sweptAt = 0
			}
			took := t.Now().Sub(began)
			if exact {
				reportedAt, nextReport = sweptAt, began.Add(max(reportInterval, reportShare*took))
			}
			// Many changes in a row cause few sweeps.
			t.Sleep(min(4*took, reportInterval))
		}
	})
}

// PrefixStatus is a quota with its use.
type PrefixStatus struct {
	Prefix      []byte
	Quota, Used usage.Amount
	// Measured is false if Used is unknown.
	Measured bool
	// Rejected counts the requests that this server has rejected.
	Rejected uint64
}

// overlapping returns the accounts whose prefixes overlap a prefix.
func (g *PrefixGate) overlapping(prefix []byte) []*account {
	t := g.table.Load()
	if t == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.accounts), func(a *account) bool {
		return !bytes.HasPrefix(a.prefix, prefix) && !bytes.HasPrefix(prefix, a.prefix)
	})
}

func statusOf(accounts []*account) []PrefixStatus {
	all := make([]PrefixStatus, len(accounts))
	for i, a := range accounts {
		a.mu.Lock()
		all[i] = PrefixStatus{Prefix: a.prefix, Quota: a.quota, Used: a.exact, Measured: a.exactNumber > 0, Rejected: a.rejected.Load()}
		a.mu.Unlock()
	}
	return all
}

// Known returns all quotas, with their use as of the last exact measurement.
func (g *PrefixGate) Known() []PrefixStatus { return statusOf(g.overlapping(nil)) }

// Measure returns the quotas that overlap a prefix, with their current use. If the task stops
// first, some are not Measured.
func (g *PrefixGate) Measure(t *background.Task, prefix []byte) []PrefixStatus {
	accounts := g.overlapping(prefix)
	all := statusOf(accounts)
	for i, used := range g.measure(t, accounts, true) {
		if all[i].Used, all[i].Measured = (usage.Amount{}), used != nil; used != nil {
			all[i].Used = used.Amount
		}
	}
	return all
}
