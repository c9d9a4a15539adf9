package guard

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Allow says whether the caller may do what the request may do, in whatever branch
// (etcd/R11, etcd/P5, etcd/T12). reads: the request changes nothing.
func (g *Guard) Allow(c *Caller, req *mvcc.Request, reads bool) error {
	if req.Import != nil {
		if err := c.MayImport(req); err != nil {
			return g.Count(err)
		}
	}
	if !c.View.Enabled() {
		return nil
	}
	var err error
	switch {
	case c.shutOut:
		return followwire.ErrFenced
	case req.Range != nil:
		err = c.MayRead(req.Range.Key, req.Range.RangeEnd)
	case req.Put != nil:
		err = c.mayPut(req.Put)
	case req.DeleteRange != nil:
		// In etcd's order: it decides nothing.
		if err = c.mayWrite(req.DeleteRange.Key, req.DeleteRange.RangeEnd); err == nil && req.DeleteRange.PrevKv {
			err = c.MayRead(req.DeleteRange.Key, req.DeleteRange.RangeEnd)
		}
	case req.Txn != nil:
		err = c.mayRun(req.Txn)
	}
	// A token of the future is not good for reads, in etcd either. An empty transaction has checked nothing yet.
	if err == nil && reads && (c.Revision > c.View.Revision() || c.Revision < c.View.Revision() && c.tokenEnded()) {
		err = errOldRevision
	}
	return g.Count(err)
}

// MayAll says whether the caller may read, or write, each of the keys; root may.
func (c *Caller) MayAll(keys [][]byte, write bool) error {
	if !c.View.Enabled() || len(keys) == 0 || c.View.Admin(c.User) == nil {
		return nil
	}
	for _, key := range keys {
		if err := c.View.Allows(c.User, c.Revision, key, nil, write); err != nil {
			return err
		}
	}
	return nil
}

// tokenEnded reports whether a later change has ended the caller's token.
func (c *Caller) tokenEnded() bool {
	return c.Revision != 0 && errors.Is(c.MayRead(nil, nil), errOldRevision)
}

// MayRead says whether the caller may read an interval of stored keys, as etcd names it.
func (c *Caller) MayRead(key, rangeEnd []byte) error {
	return c.View.Allows(c.User, c.Revision, key, rangeEnd, false)
}

func (c *Caller) mayWrite(key, rangeEnd []byte) error {
	return c.View.Allows(c.User, c.Revision, key, rangeEnd, true)
}

func (c *Caller) mayPut(r *pb.PutRequest) error {
	if err := c.mayWrite(r.Key, nil); err != nil {
		return err
	}
	if err := c.mayAttach(r); err != nil || !r.PrevKv {
		return err
	}
	return c.MayRead(r.Key, nil)
}

// mayRun checks compares, both branches, and what is nested in them.
func (c *Caller) mayRun(t *pb.TxnRequest) error {
	for _, cmp := range t.Compare {
		if err := c.MayRead(cmp.Key, cmp.RangeEnd); err != nil {
			return err
		}
	}
	for _, ops := range [2][]*pb.RequestOp{t.Success, t.Failure} {
		for _, op := range ops {
			if err := c.mayDo(op); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Caller) mayDo(op *pb.RequestOp) error {
	switch u := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return c.MayRead(u.RequestRange.GetKey(), u.RequestRange.GetRangeEnd())
	case *pb.RequestOp_RequestPut:
		return c.mayPut(u.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		r := u.RequestDeleteRange
		if r.GetPrevKv() {
			if err := c.MayRead(r.GetKey(), r.GetRangeEnd()); err != nil {
				return err
			}
		}
		return c.mayWrite(r.GetKey(), r.GetRangeEnd())
	case *pb.RequestOp_RequestTxn:
		return c.mayRun(u.RequestTxn)
	}
	// An operation that is none of these never gets here (mvcc.CheckRequest), and would
	// do something that nobody has looked at.
	return &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED}
}

// Authorize checks a stored request. Before it denies one that is not serializable, it asks the sequencer for a newer
// state of authentication, and renews c: what was granted, and acknowledged, holds on all nodes. It returns
// ErrTenantChanged if the renewed caller needs another translation of the request.
func (g *Guard) Authorize(ctx context.Context, r *router.Router, c *Caller, req *mvcc.Request, reads bool) error {
	for space := c.Space; c.Space.TranslatesLike(space); {
		denied := g.Allow(c, req, reads)
		if denied == nil || req.IsSerializable() {
			return denied
		}
		_, err := r.Confirm(ctx, c.View.Permit())
		if !g.Again(ctx, c, err) {
			return denied
		}
		*c, err = g.Who(ctx)
		if err != nil {
			return err
		}
	}
	return ErrTenantChanged
}
