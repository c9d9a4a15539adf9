package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
	"github.com/hawser-kv/hawser/stages"
)

// revoke is the end of a lease, or of several that have expired, as a write (R8):
//
//	begin ──► close the leases ──► find their keys ──► latch them ──► commit ──► done
//	  ▲            with S             by their spans       │
//	  └────── open them, and again ◄──── something was split, or has no leader
//
// While it is closed S grants nothing that names a lease, so the keys that are found are
// all that can be attached to it until it is gone, and only they are latched.
//
// Several leases end in one transaction, each at a revision of its own (etcd/L3). What goes
// wrong with one holds up all of them, so they are left to be revoked one by one if they
// take long, or if one of their ranges is unavailable.
type revoke struct {
	// leases of which S has closed none, or all since the first attempt; guarded by
	// write.mu, as owner.
	leases  []int64
	expired bool
	// check, if any, says whether a lease with these keys may end. Of one lease only.
	check func(keys [][]byte) error
	// owner has closed the leases, if it is not nil.
	owner *placementpb.TxnID
	// ends are the leases that have keys.
	ends []leaseEnd
	// revision and deletedKeys are those of Revoked, once the revoke has succeeded.
	revision    int64
	deletedKeys bool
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
func (l Leasing) StartRevoke(permit uint64, lease int64, exec Exec, done func(error)) (cancel func()) {
	o, leave := l.newRevoke(&revoke{leases: []int64{lease}}, permit, exec, done)
	o.begin()
	return leave
}

// StartExpired begins the end of leases, of which it leaves out those that S does not count
// as expired; see Start. ErrApart, if they are several.
func (l Leasing) StartExpired(leases []int64, exec Exec, done func(error)) (cancel func()) {
	stop := func() {}
	o, cancel := l.newRevoke(&revoke{leases: leases, expired: true}, placementpb.Unchecked, exec, func(err error) {
		stop()
		if outageOf(err) != nil {
			err = ErrApart
		}
		done(err)
	})
	if len(leases) > 1 {
		stop = l.r.cfg.After(togetherFor, func() {
			if o.leave() {
				o.share.Release()
				done(ErrApart)
			}
		})
	}
	o.begin()
	return cancel
}

func (l Leasing) newRevoke(rv *revoke, permit uint64, exec Exec, done func(error)) (o *write, cancel func()) {
	share := l.r.cfg.Responses.NewShare()
	o = &write{r: l.r, req: &mvcc.Request{Permit: permit}, share: share, exec: exec, revoke: rv, size: 512 * int64(len(rv.leases))}
	o.done = func(_ *mvcc.Result, err error) {
		share.Release()
		done(err)
	}
	return o, func() {
		o.cancel()
		share.Release()
	}
}

// Revoke ends a lease and deletes the keys that are attached to it, in one revision
// if there are any (etcd/L3). check, if any, is given all its keys, to which none is
// added any more; its error ends the request, and the lease lives on.
func (l Leasing) Revoke(ctx context.Context, permit uint64, lease int64, check func(keys [][]byte) error) error {
	_, err := l.RevokeAt(ctx, permit, lease, check)
	return err
}

// RevokeAt is Revoke that also describes its effect.
func (l Leasing) RevokeAt(ctx context.Context, permit uint64, lease int64, check func(keys [][]byte) error) (Revoked, error) {
	timing := stages.From(ctx)
	defer timing.Leave()
	return wait(ctx, l.r, true, func(exec Exec, done func(Revoked, error)) func() {
		rv := &revoke{leases: []int64{lease}, check: check}
		o, leave := l.newRevoke(rv, permit, exec, func(err error) { done(Revoked{rv.revision, rv.deletedKeys}, err) })
		o.req.Stages, o.gated = timing, isGated(ctx)
		o.begin()
		return leave
	})
}

// revoked ends a revoke that has succeeded.
func (o *write) revoked(revision int64) {
	o.revoke.revision = revision
	o.r.sawRevision(revision)
	o.finish(nil, nil)
}

// newOwner returns who holds the latches of an attempt: of a revoke the one that has
// closed the leases.
func (o *write) newOwner() *placementpb.TxnID {
	if o.revoke == nil {
		return o.r.cfg.Sequencer.NewOwner()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.revoke.owner
}

// closeLeases begins an attempt of a revoke.
func (o *write) closeLeases() {
	owner := o.r.cfg.Sequencer.NewOwner()
	o.mu.Lock()
	leases := o.revoke.leases
	o.mu.Unlock()
	try := o.call.begin()
	withdraw := o.r.cfg.Leases.CloseLeases(leases, owner, o.revoke.expired, func(a *placementpb.LeaseAnswer, err error) {
		switch {
		case err != nil: // nothing was revoked
			o.again(err)
			return
		case a.Refused && a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND:
			o.finish(nil, mvcc.ErrLeaseNotFound)
			return
		case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY:
			o.finish(nil, ErrReadOnly)
			return
		case a.Refused:
			o.again(nil)
			return
		case len(leases) > 1 && len(a.Closed) == 0:
			o.finish(nil, nil) // all are gone, or somebody else revokes them
			return
		}
		o.mu.Lock()
		o.revoke.owner = owner
		if len(leases) > 1 {
			o.revoke.leases = a.Closed
		}
		left := o.mu.ended
		o.mu.Unlock()
		if left {
			o.openLeases()
			return
		}
		o.findKeys(a.Spans)
	})
	o.call.made(try, withdraw)
}

// openLeases ends what closeLeases began, if nothing was committed.
func (o *write) openLeases() {
	if o.revoke == nil {
		return
	}
	o.mu.Lock()
	owner, leases := o.revoke.owner, o.revoke.leases
	o.revoke.owner = nil
	o.mu.Unlock()
	if owner != nil {
		o.r.cfg.Leases.OpenLeases(leases, owner)
	}
}

// findKeys looks for the keys of leases that are closed, in the spans where they are used.
// Nothing is granted for them any more, so what a query says now has all that was.
func (o *write) findKeys(spans []*placementpb.LeaseSpan) {
	o.revoke.ends = nil
	if len(spans) == 0 {
		o.commitRevoke()
		return
	}
	var ends []leaseEnd
	rd := &read{r: o.r, spans: leaseAccesses(spans), permit: o.req.Permit, exec: o.exec, noView: true}
	rd.eval = func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) (err error) {
		ends, err = o.r.Leasing().ends(o.revoke.leases, pieces)
		return err
	}
	rd.done = func(err error) {
		if err == nil && o.revoke.check != nil {
			err = o.revoke.check(allKeys(ends))
		}
		if err != nil {
			o.openLeases()
			o.finish(nil, err)
			return
		}
		o.revoke.ends = ends
		if len(ends) == 0 {
			o.commitRevoke()
			return
		}
		o.dir = o.r.dir.Load()
		o.spans = o.dir.keyAccesses(allKeys(ends), o.r.cfg.SpanKeys)
		if len(ends) > 1 && len(o.dir.cut(o.spans)) > 1 {
			o.gated = true // Some of the leases may not need a range that turns out to be unavailable.
		}
		o.coordinate()
	}
	o.startRead(rd)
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

// ends returns those of the leases that have keys in the pieces. ErrManyKeys: they are several,
// and have many.
func (l Leasing) ends(leases []int64, pieces []rangepb.Piece) (ends []leaseEnd, err error) {
	number, size := 0, 0
	err = l.eachKeys(leases, pieces, func(id int64, keys [][]byte) error {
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
		if len(leases) > 1 && (int64(number) > l.r.cfg.SpanKeys || size > maxTogetherBytes) {
			return ErrManyKeys
		}
		return nil
	})
	return ends, err
}

// evaluate returns the effects of the end of each lease that has keys, within the latched spans.
func (rv *revoke) evaluate(v mvcc.View, spanKeys int64, latched []mvcc.Access) (steps [][]mvcc.Effect, err error) {
	steps = make([][]mvcc.Effect, len(rv.ends))
	for i, e := range rv.ends {
		if steps[i], err = mvcc.EvaluateRevokeWithin(v, e.lease, e.keys, spanKeys, latched); err != nil {
			return nil, err
		}
	}
	return steps, nil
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

// commitRevoke ends leases to which nothing is attached.
func (o *write) commitRevoke() {
	o.req.Stages.Enter(stages.Replication)
	owner := o.newOwner()
	if owner == nil {
		return // the write was left meanwhile, and the leases are open
	}
	try := o.call.begin()
	withdraw := o.r.cfg.Sequencer.Commit(&placementpb.TxnCommit{Owner: owner, Revokes: o.revoke.leases, Permit: o.req.Permit, Frees: true}, func(res *placementpb.TxnResult, err error) {
		switch {
		case err != nil:
			o.finish(nil, fmt.Errorf("%w (%w)", ErrUnknownFate, err))
		case res.Refused:
			o.openLeases()
			if res.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT {
				o.finish(nil, ErrStalePermit)
				return
			}
			o.again(&txn.RefusedError{Reason: res.Reason})
		default:
			o.revoked(res.Revision)
		}
	})
	o.call.made(try, withdraw)
}

func isStalePermit(err error) bool {
	reason, ok := txn.IsRefusal(err)
	return ok && reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
}

// revokeEnded goes on after an attempt with keys.
func (o *write) revokeEnded(out txn.Outcome) {
	switch out.Verdict {
	case txn.Committed:
		o.revoke.deletedKeys = true
		o.revoked(out.Revision)
	case txn.NothingToDo: // its keys were deleted, or attached elsewhere, before the latch
		o.commitRevoke()
	case txn.Unknown:
		o.finish(nil, fmt.Errorf("%w (%w)", ErrUnknownFate, out.Err))
	default:
		o.openLeases()
		switch {
		case errors.Is(out.Err, errManySpans):
			o.waitForSpans()
		case isStalePermit(out.Err):
			o.finish(nil, ErrStalePermit)
		case out.Verdict == txn.Again:
			o.r.counters.transactionRetries.Add(1)
			o.again(out.Err)
		default:
			o.finish(nil, clientError(out.Err))
		}
	}
}
