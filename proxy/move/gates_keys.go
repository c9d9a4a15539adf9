package move

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/forward"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Keys has the source answer a call of the KV service while its tenant moves in. Just after the switch, a
// serializable read that finds its replica behind is repeated as a linearizable one.
func (g *Gates) Keys(ctx context.Context, k proxy.KeyCall) (out proxy.KeyOutcome) {
	if g.moveOf(&k.Caller) == nil {
		return k.Next(ctx)
	}
	k.Caller, out.Result, out.Share, out.Err = g.moveKeys(ctx, k)
	if out.Result != nil {
		k.SampleAsked(ctx, out.Result)
	}
	if out.Result != nil || out.Err != nil {
		return out
	}
	out = k.Attempt(ctx)
	if k.SendChunk == nil && k.Asked.Range.GetSerializable() && errors.Is(out.Err, tenancy.ErrBehind) {
		k.Asked.Range = proto.CloneOf(k.Asked.Range)
		k.Asked.Range.Serializable = false
		return k.Next(ctx)
	}
	return out
}

// moveKeys is passMove for a request of the KV service. Without a result or an error, the request is for this cluster, as
// the returned caller.
func (g *Gates) moveKeys(ctx context.Context, k proxy.KeyCall) (_ guard.Caller, _ *mvcc.Result, share *router.Share, _ error) {
	c, req := k.Caller, k.Asked
	res, method, message, resp := forward.CallOf(req)
	m := g.moveOf(&c)
	if m == nil {
		return c, nil, nil, nil
	}
	// fetch counts a response in the server's budget once it has arrived.
	fetch := func(ctx context.Context, call func() error) error {
		if IsList(req) {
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
		share = nil
		if err == nil {
			share, err = g.client.Count(ctx, res.Response())
		}
		return err
	}
	forwarded, err := g.passMove(ctx, &c, movingCall{
		writes: !req.IsReadOnly(), serializable: req.IsSerializable(),
		reserve: func() (func(), error) { return k.Reserve(ctx) },
		attempt: func(ctx context.Context, s standby.Session) error {
			return fetch(ctx, func() error { return g.client.Invoke(ctx, s, method, withoutMarks(message), resp) })
		},
	})
	if !forwarded && m.Switch().Follows(req) && g.moveOf(&c) == m && c.MayRead(c.Space.Tenant().Prefix, nil) == nil {
		// After a failure, the revision is compacted.
		forwarded = nil == fetch(ctx, func() (err error) {
			res, err = g.readEarlier(ctx, m, req)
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
func (g *Gates) readEarlier(ctx context.Context, m *Move, req *mvcc.Request) (_ *mvcc.Result, err error) {
	current := max(g.Router.LocalRevision(), m.Switch().First)
	if !req.IsSerializable() {
		if current, err = g.Router.Confirm(ctx, placementpb.Unchecked); err != nil {
			return nil, err
		}
	}
	return m.ReadEarlier(ctx, req, current, g.client.MaxResponse())
}
