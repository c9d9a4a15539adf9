package proxy

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// This file decides which calls of a tenant that is moving in the forwarder takes (R19). They run under the move's own
// login, so the caller is checked here. The tenant is closed meanwhile, so a call that is not forwarded is rejected.

// moveOf returns the move of the caller's tenant, if that forwards or has just been promoted.
func (g *Guard) moveOf(c *caller) *move.Move {
	if t := c.space.Tenant(); t != nil {
		if m := g.moves.Of(t.Id); m != nil && m.Covers(t) {
			return m
		}
	}
	return nil
}

func (c *caller) closed() bool { return c.space.Tenant().GetImport() != nil }

// unlessMoving drops the error of a permission check that has failed only because a move has closed the tenant.
func (g *Guard) unlessMoving(c *caller, err error) error {
	if refused, ok := errors.AsType[*placementpb.AuthError](err); ok && refused.Refusal == placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT && c.closed() && g.moveOf(c) != nil {
		return nil
	}
	return err
}

// known is authenticated for a call that reads nothing of a tenant, and so is served during a move.
func (g *Guard) known(ctx context.Context) (caller, error) {
	if c, _ := g.who(ctx); c.closed() {
		return c, g.count(g.unlessMoving(&c, c.mayRead(c.space.Tenant().Prefix, nil)))
	}
	return g.authenticated(ctx)
}

// movingCall is a call as the gate of a move sees it.
type movingCall struct {
	// writes is set for a renewal too.
	writes, renews, serializable bool
	// reserve is not called for a renewal, which needs no admission.
	reserve standby.Reserve
	attempt func(context.Context, standby.Session) error
}

// passMove reports false if the call is for this cluster, and then leaves c current.
func (f forwarder) passMove(ctx context.Context, c *caller, call movingCall) (forwarded bool, err error) {
	m, err := f.admitToMove(ctx, c, call)
	if m == nil {
		return err != nil, err
	}
	local := false
	attempt := func(ctx context.Context, source *standby.Source) (err error) {
		if local = source == nil; local {
			*c, err = f.Guard.who(ctx)
			return err
		}
		return call.attempt(ctx, source.As(""))
	}
	switch {
	case call.renews:
		err = m.Gate.Renew(ctx, attempt)
	case call.writes:
		err = m.Gate.Write(ctx, call.reserve, attempt)
	default:
		err = m.Gate.Read(ctx, call.reserve, attempt)
	}
	return !local || err != nil, err
}

// admitToMove returns the move whose gate a call must pass, or nil. etcd answers behind its fence, so the sequencer must
// confirm that the promotion had not been committed when the call began: that makes the caller's permit stale.
func (f forwarder) admitToMove(ctx context.Context, c *caller, call movingCall) (_ *move.Move, err error) {
	for c.closed() && f.Standby.State().Mode == standby.Primary {
		if !call.serializable {
			err = f.confirmMove(ctx, c, call)
		}
		if f.Guard.again(ctx, c, err) {
			if *c, err = f.Guard.who(ctx); err != nil {
				return nil, err
			}
			continue
		}
		denied := c.view.Allows(c.User, c.Revision, c.space.Tenant().Prefix, nil, call.writes)
		if err = cmp.Or(err, f.Guard.count(f.Guard.unlessMoving(c, denied))); err != nil {
			return nil, err
		}
		return f.Guard.moveOf(c), nil
	}
	return nil, nil
}

// confirmMove waits for the sequencer as long as the call would if it were served here, and counts its memory meanwhile.
func (f forwarder) confirmMove(ctx context.Context, c *caller, call movingCall) error {
	if !call.renews {
		release, err := call.reserve()
		if err != nil {
			return err
		}
		defer release()
	}
	if call.writes {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, f.RequestTimeout, router.ErrTimeout)
		defer cancel()
	}
	_, err := f.Router.Confirm(ctx, f.Guard.permit(c, false))
	return cmp.Or(context.Cause(ctx), err)
}

// withoutMarks returns a request without Hawser's own fields, which are for root.
func withoutMarks(req proto.Message) proto.Message {
	if len(req.ProtoReflect().GetUnknown()) > 0 {
		req = proto.Clone(req)
		req.ProtoReflect().SetUnknown(nil)
	}
	return req
}

// moveUnary is passMove for a call without keys.
func (f forwarder) moveUnary(ctx context.Context, call movingCall, method string, req proto.Message, resp response) (forwarded bool, _ error) {
	c, _ := f.Guard.who(ctx) // the handler reports a bad token
	call.attempt = func(ctx context.Context, s standby.Session) error {
		return f.invoke(ctx, s, method, withoutMarks(req), resp)
	}
	return f.passMove(ctx, &c, call)
}

// moveRenewal is passMove for the renewal of a lease.
func (f forwarder) moveRenewal(ctx context.Context, id int64) (resp *pb.LeaseKeepAliveResponse, forwarded bool, err error) {
	c, _ := f.Guard.who(ctx) // the handler reports a bad token
	forwarded, err = f.passMove(ctx, &c, movingCall{writes: true, renews: true, attempt: func(ctx context.Context, s standby.Session) (err error) {
		resp, err = f.renew(ctx, s, id)
		return err
	}})
	return resp, forwarded, err
}

// moveKeys is passMove for a request of the KV service. Without a result or an error, the request is for this cluster, as
// the returned caller.
func (f forwarder) moveKeys(ctx context.Context, c caller, req *mvcc.Request) (_ caller, _ *mvcc.Result, share *router.Share, _ error) {
	res, method, message, resp := callOf(req)
	user, m := c.principal(), f.Guard.moveOf(&c)
	if m == nil {
		return c, nil, nil, nil
	}
	// fetch counts a response in the server's budget once it has arrived.
	fetch := func(ctx context.Context, call func() error) error {
		if move.IsList(req) {
			end, err := m.BeginList(ctx)
			if err != nil {
				return err
			}
			defer end()
		}
		err := call()
		if share != nil { // that of an abandoned attempt
			share.Release()
		}
		if share = nil; err == nil {
			share, err = f.count(ctx, res.Response())
		}
		return err
	}
	forwarded, err := f.passMove(ctx, &c, movingCall{
		writes: !req.IsReadOnly(), serializable: req.IsSerializable(),
		reserve: func() (func(), error) { return f.gate.reserveKeys(ctx, user, req) },
		attempt: func(ctx context.Context, s standby.Session) error {
			return fetch(ctx, func() error { return f.invoke(ctx, s, method, withoutMarks(message), resp) })
		},
	})
	if !forwarded && m.Switch().Follows(req) && f.Guard.moveOf(&c) == m && c.mayRead(c.space.Tenant().Prefix, nil) == nil {
		// After a failure, the revision is compacted.
		forwarded = nil == fetch(ctx, func() (err error) {
			res, err = f.readEarlier(ctx, m, req)
			return err
		})
	}
	if forwarded && err == nil {
		return c, res, share, nil
	}
	if share != nil {
		share.Release()
	}
	return c, nil, nil, err
}

// readEarlier reads revisions of the source after the switch. As in any read of history, the header has the current revision.
func (f forwarder) readEarlier(ctx context.Context, m *move.Move, req *mvcc.Request) (_ *mvcc.Result, err error) {
	current := max(f.Router.LocalRevision(), m.Switch().First)
	if !req.IsSerializable() {
		if current, err = f.Router.Confirm(ctx, placementpb.Unchecked); err != nil {
			return nil, err
		}
	}
	return m.ReadEarlier(ctx, req, current, f.maxResponse())
}
