package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// revoke is the end of a lease, or of several that have expired, as a write (R8):
//
//	attempt ──► close the leases ──► find their keys ──► latch them ──► commit ──► result
//	  ▲              with S             by their spans       │
//	  └──────── open them, and again ◄──── something was split, or has no leader
//
// While it is closed S grants nothing that names a lease, so the keys that are found are
// all that can be attached to it until it is gone, and only they are latched.
//
// Several leases end in one transaction, each at a revision of its own (etcd/L3). What goes
// wrong with one holds up all of them, so they are left to be revoked one by one if they
// take long, or if one of their ranges is unavailable.
type revoke struct {
	write
	// leases of which S has closed none, or all since the first attempt.
	leases []int64
	// check, if any, says whether a lease with these keys may end. Of one lease only.
	check func(keys [][]byte) error
	// owner has closed the leases, if it is not nil.
	owner *placementpb.TxnID
}

// Revoked describes the end of a lease.
type Revoked struct {
	// Revision deleted the keys. For a lease without keys it is the newest one at the revoke, or 0 if that is unknown.
	Revision    int64
	DeletedKeys bool
}

// leaseEnd is a lease and its keys, which ascend.
type leaseEnd struct {
	lease int64
	keys  [][]byte
}

const (
	// leaseKeysAtOnce bounds what one look into a range reads.
	leaseKeysAtOnce = 4096
	// maxTogetherBytes bounds the keys of leases that are revoked together.
	maxTogetherBytes = 1 << 20
	// togetherFor is how long leases are tried together.
	togetherFor = 10 * time.Second
)

// ErrApart says that leases are to be revoked one by one. Some of them may be gone.
var ErrApart = errors.New("router: the leases cannot end together")

// ErrManyKeys is ErrApart for leases that have too many keys.
var ErrManyKeys = fmt.Errorf("%w: they have many keys", ErrApart)

// StartRevoke begins the end of a lease; see Start. mvcc.ErrLeaseNotFound, ErrStalePermit.
func (r *Router) StartRevoke(permit uint64, lease int64, exec Exec, done func(error)) (cancel func()) {
	return start(r, exec, r.newRevoke(permit, lease).run, func(_ Revoked, err error) { done(err) })
}

// StartExpired begins the end of leases, of which it leaves out those that S does not count
// as expired; see Start. ErrApart, if they are several.
func (r *Router) StartExpired(leases []int64, exec Exec, done func(error)) (cancel func()) {
	rv := r.newRevoke(placementpb.Unchecked, leases...)
	rv.origin.expiry = true
	return start(r, exec, func(t *task) (Revoked, error) {
		if len(leases) > 1 {
			stop := r.cfg.After(togetherFor, func() { t.end(ErrApart) })
			defer stop()
		}
		return rv.run(t)
	}, func(_ Revoked, err error) {
		if outageOf(err) != nil {
			err = ErrApart
		}
		done(err)
	})
}

func (r *Router) newRevoke(permit uint64, leases ...int64) *revoke {
	return &revoke{write: write{r: r, req: &mvcc.Request{Permit: permit}, size: 512 * int64(len(leases))}, leases: leases}
}

// RevokeLease ends a lease and deletes the keys that are attached to it, in one revision
// if there are any (etcd/L3). check, if any, is given all its keys, to which none is
// added any more; its error ends the request, and the lease lives on.
func (r *Router) RevokeLease(ctx context.Context, permit uint64, lease int64, check func(keys [][]byte) error) (Revoked, error) {
	timing := stages.StopwatchFrom(ctx)
	defer timing.Leave()
	rv := r.newRevoke(permit, lease)
	rv.check, rv.req.Stages, rv.origin.gated = check, timing, isGated(ctx)
	return block(ctx, r, true, rv.run)
}

// run ends the leases.
func (rv *revoke) run(t *task) (revoked Revoked, err error) {
	rv.t, rv.share = t, rv.r.cfg.Responses.newShare()
	defer rv.share.Release()
	_, err = rv.repeat(func() (_ *mvcc.Result, err error) {
		revoked, err = rv.attempt()
		return nil, err
	})
	rv.r.Saw(revoked.Revision)
	return revoked, err
}

// attempt closes the leases and ends them. If that fails they are opened again, unless the session
// that has closed them is over.
func (rv *revoke) attempt() (Revoked, error) {
	if rv.reach == anyNode && !rv.origin.expiry && rv.check == nil {
		return rv.delegate()
	}
	spans, err := rv.closeLeases()
	if err != nil || rv.owner == nil {
		return Revoked{}, err
	}
	revoked, err := rv.endLeases(spans)
	if err != nil && !errors.Is(err, ErrUnknownFate) {
		rv.openLeases() // S ignores it if the commit came before
	}
	return revoked, err
}

// closeLeases closes the leases under a new owner, and returns the spans where they are used. It sets
// no owner if there is nothing left to do.
func (rv *revoke) closeLeases() ([]*placementpb.LeaseSpan, error) {
	owner, leases := rv.r.cfg.Sequencer.NewOwner(), rv.leases
	closedBy := func(a *placementpb.LeaseAnswer) []int64 {
		switch {
		case a.Refused:
			return nil
		case len(leases) > 1:
			return a.Closed
		}
		return leases
	}
	answer := &inbox[result[*placementpb.LeaseAnswer]]{t: rv.t}
	withdraw := rv.r.cfg.Sequencer.CloseLeases(leases, owner, rv.origin.expiry, func(a *placementpb.LeaseAnswer, err error) {
		if !answer.put(result[*placementpb.LeaseAnswer]{a, err}) && err == nil && len(closedBy(a)) > 0 { // The caller has left.
			rv.r.cfg.Sequencer.OpenLeases(closedBy(a), owner)
		}
	})
	res, err := answer.only()
	switch a := res.value; {
	case err != nil:
		withdraw()
		return nil, err
	case res.err != nil: // nothing was revoked
		return nil, retry{res.err}
	case a.Refused && a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND:
		return nil, mvcc.ErrLeaseNotFound
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY:
		return nil, ErrReadOnly
	case a.Refused:
		return nil, retry{}
	case len(closedBy(a)) == 0: // all are gone, or somebody else revokes them
		return nil, nil
	default:
		rv.owner, rv.leases = owner, closedBy(a)
		return a.Spans, nil
	}
}

// openLeases ends what closeLeases began. It may be called again.
func (rv *revoke) openLeases() {
	if owner := rv.owner; owner != nil {
		rv.owner = nil
		rv.r.cfg.Sequencer.OpenLeases(rv.leases, owner)
	}
}

// endLeases deletes the keys of the closed leases in a transaction that also ends the leases.
func (rv *revoke) endLeases(spans []*placementpb.LeaseSpan) (Revoked, error) {
	ends, err := rv.findKeys(spans)
	if err != nil {
		return Revoked{}, err
	}
	if len(ends) == 0 {
		return rv.commitWithoutKeys()
	}
	rv.dir = rv.r.dir.Load()
	rv.spans = rv.dir.keyAccesses(allKeys(ends), rv.r.cfg.SpanKeys)
	if len(ends) > 1 && len(rv.dir.cut(rv.spans)) > 1 {
		rv.origin.gated = true // Some of the leases may not need a range that turns out to be unavailable.
	}
	x := rv.newTransaction(rv.owner)
	x.revoke = rv
	revision, err := x.run(func(v mvcc.View) (steps [][]mvcc.Effect, err error) {
		steps = make([][]mvcc.Effect, len(ends))
		for i, e := range ends {
			if steps[i], err = mvcc.EvaluateRevokeWithin(v, e.lease, e.keys, rv.r.cfg.SpanKeys, rv.spans); err != nil {
				return nil, err
			}
		}
		return steps, nil
	})
	if errors.Is(err, errNoEffect) { // its keys were deleted, or attached elsewhere, before the latch
		return rv.commitWithoutKeys()
	}
	return Revoked{Revision: revision, DeletedKeys: err == nil}, err
}

// findKeys looks for the keys of the closed leases, in the spans where they are used.
// Nothing is granted for them any more, so what a query says now has all that was.
func (rv *revoke) findKeys(spans []*placementpb.LeaseSpan) (ends []leaseEnd, err error) {
	if len(spans) == 0 {
		return nil, nil
	}
	err = rv.read(readPlan{spans: leaseAccesses(spans), noView: true, eval: func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) (err error) {
		ends, err = rv.r.leaseEnds(rv.leases, pieces)
		return err
	}})
	if err == nil && rv.check != nil {
		err = rv.check(allKeys(ends))
	}
	return ends, err
}

// commitWithoutKeys ends closed leases to which nothing is attached.
func (rv *revoke) commitWithoutKeys() (Revoked, error) {
	rv.req.Stages.Enter(stages.StageReplication)
	commit := &placementpb.TxnCommit{Owner: rv.owner, Revokes: rv.leases, Permit: rv.req.Permit, Frees: true}
	res, err := await(rv.t, func(done func(*placementpb.TxnResult, error)) func() { return rv.r.cfg.Sequencer.Commit(commit, done) })
	switch {
	case err != nil && rv.t.err() != nil:
		return Revoked{}, rv.t.err()
	case err != nil:
		return Revoked{}, fmt.Errorf("%w (%w)", ErrUnknownFate, err)
	case res.Refused && res.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
		return Revoked{}, ErrStalePermit
	case res.Refused:
		return Revoked{}, retry{refusal(res.Reason)}
	}
	return Revoked{Revision: res.Revision}, nil
}

// allKeys returns the keys of leases, ascending. None has two.
func allKeys(ends []leaseEnd) (keys [][]byte) {
	if len(ends) == 1 {
		return ends[0].keys
	}
	for _, e := range ends {
		keys = append(keys, e.keys...)
	}
	slices.SortFunc(keys, bytes.Compare)
	return keys
}

// leaseEnds returns those of the leases that have keys in the pieces. ErrManyKeys: they are several,
// and have many.
func (r *Router) leaseEnds(leases []int64, pieces []rangepb.Piece) (ends []leaseEnd, err error) {
	number, size := 0, 0
	err = r.eachLeaseKeys(leases, pieces, func(id int64, keys [][]byte) error {
		if len(keys) == 0 {
			return nil
		}
		if len(ends) == 0 || ends[len(ends)-1].lease != id {
			ends = append(ends, leaseEnd{lease: id})
		}
		last := &ends[len(ends)-1]
		last.keys = append(last.keys, keys...)
		for _, key := range keys {
			number, size = number+1, size+len(key)
		}
		if len(leases) > 1 && (int64(number) > r.cfg.SpanKeys || size > maxTogetherBytes) {
			return ErrManyKeys
		}
		return nil
	})
	return ends, err
}

func leaseAccesses(spans []*placementpb.LeaseSpan) []mvcc.Access {
	out := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		out[i] = mvcc.Access{Start: append([]byte{}, s.Start...)}
		if len(s.End) > 0 {
			out[i].End = s.End
		}
	}
	return out
}

// keyAccesses returns what a delete of the keys, which ascend, touches: each of them, or
// if they are more than few in total, all from the first to the last in each range. Only these
// wide latches allow deletions of spans, which keep a large revoke's transaction small.
func (d *Directory) keyAccesses(keys [][]byte, few int64) (out []mvcc.Access) {
	wide := int64(len(keys)) > few
	for len(keys) > 0 {
		of := keys
		if end := d.Lookup(keys[0]).Span().End; end != nil {
			n, _ := slices.BinarySearchFunc(keys, end, bytes.Compare)
			of = keys[:n]
		}
		keys = keys[len(of):]
		if wide {
			out = append(out, mvcc.Access{Start: of[0], End: append(bytes.Clone(of[len(of)-1]), 0), Write: true})
			continue
		}
		for _, key := range of {
			out = append(out, mvcc.Access{Start: key, End: append(bytes.Clone(key), 0), Write: true})
		}
	}
	return out
}
