package quota

import (
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Ticket is a request on its way through the gate.
type Ticket struct {
	gate    *PrefixGate
	table   *table
	charges []charge
	// taken is how many of the charges are admitted. Their order rules out a deadlock.
	taken int
}

// Enter returns nil for a request that no quota concerns. Otherwise the caller calls Wait unless
// the ticket is Admitted, and in any case Done. Enter does not wait.
func (g *PrefixGate) Enter(req *mvcc.Request) *Ticket {
	t := g.table.Load()
	if t == nil {
		return nil
	}
	charges := chargesOf(t.policy, req)
	if len(charges) == 0 {
		return nil
	}
	if g.ofHistory {
		t.clip(charges, req)
	}
	k := &Ticket{gate: g, table: t, charges: charges}
	for !k.Admitted() && k.take(demand{charge: charges[k.taken].Amount}, nil) {
		k.taken++
	}
	return k
}

// Admitted reports whether the request may run.
func (k *Ticket) Admitted() bool { return k.taken == len(k.charges) }

// take tries to admit the next charge. If that fails, it queues w, unless that is nil.
func (k *Ticket) take(d demand, w *waiter) bool {
	a := k.table.accounts[k.charges[k.taken].quota]
	a.mu.Lock()
	ok := (!a.blocked || len(a.waiting) == 0) && a.take(d)
	switch {
	case ok || w == nil:
	case len(a.waiting) >= maxWaiting:
		w.decide(ErrBusy)
	default:
		w.after = a.begun
		a.waiting = append(a.waiting, w)
	}
	group := k.gate.group.Load()
	refresh := group != nil && !a.refreshing && a.wantsRefresh()
	a.refreshing = a.refreshing || refresh
	a.mu.Unlock()
	if refresh {
		group.Go(func(t *background.Task) { k.gate.refresh(t, a) })
	}
	return ok
}

// Wait returns nil once the request is admitted, ErrPrefixFull, ErrBusy, or an error of background.Await
// or of a read.
func (k *Ticket) Wait(t *background.Task, timeout time.Duration) error {
	for left := t.Countdown(timeout); !k.Admitted(); k.taken++ {
		c := k.charges[k.taken]
		err := k.await(t, left(), demand{charge: c.Amount})
		if errors.Is(err, ErrPrefixFull) && c.key != nil {
			err = k.awaitOverwrite(t, left, c)
		}
		if errors.Is(err, ErrPrefixFull) {
			k.table.accounts[c.quota].rejected.Add(1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitOverwrite gives a put that does not fit as a new key a second chance, if its key exists.
func (k *Ticket) awaitOverwrite(t *background.Task, left func() time.Duration, c charge) error {
	old, err := background.Await(t, left(), func(done func(*mvcc.Result, error)) func() {
		return k.gate.read(&mvcc.Request{Range: &pb.RangeRequest{Key: c.key}, Permit: placementpb.Unchecked}, k.gate.group.Load().Exec, done)
	})
	switch {
	case err != nil:
		return err
	case len(old.Range.Kvs) == 0:
		return ErrPrefixFull
	}
	return k.await(t, left(), demand{c.Amount, usage.Amount{Bytes: int64(len(c.key) + len(old.Range.Kvs[0].Value)), Keys: 1}})
}

// await waits for the decision on the next charge.
func (k *Ticket) await(t *background.Task, timeout time.Duration, d demand) error {
	a := k.table.accounts[k.charges[k.taken].quota]
	return background.AwaitErr(t, timeout, func(done func(error)) func() {
		took := false // under the account's lock
		w := &waiter{demand: d, decide: func(err error) { took = err == nil; done(err) }}
		if k.take(d, w) {
			done(nil)
		}
		return func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			if a.waiting = slices.DeleteFunc(a.waiting, func(o *waiter) bool { return o == w }); took {
				a.ended = a.ended.Plus(d.charge)
			}
		}
	})
}

// Done says that the request has finished, or was not run. ambiguous says that it may still be
// applied.
func (k *Ticket) Done(ambiguous bool) {
	if group := k.gate.group.Load(); ambiguous && group != nil {
		group.After(ambiguousFor, func() { k.Done(false) })
		return
	}
	for _, c := range k.charges[:k.taken] {
		k.table.accounts[c.quota].end(c.Amount)
	}
}
