package move

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/forward"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Gates decide which calls of a tenant that is moving in go to its source. They run under the move's own login, so
// the caller is checked here. The tenant is closed meanwhile, so a call that is not forwarded is rejected.
type Gates struct {
	*proxy.Config
	client forward.Client
	moves  *Moves
}

// NewGates returns the gates of a server with these moves.
func NewGates(c *proxy.Config, moves *Moves) *Gates {
	return &Gates{Config: c, client: forward.Client{Config: c}, moves: moves}
}

// moveOf returns the move of the caller's tenant, if that forwards or has just been promoted.
func (g *Gates) moveOf(c *guard.Caller) *Move { return g.moves.Covering(c.Space.Tenant()) }

// movingCall is a call as the gate of a move sees it.
type movingCall struct {
	// writes is set for a renewal too.
	writes, renews, serializable bool
	// reserve is not called for a renewal, which needs no admission.
	reserve standby.Reserve
	attempt func(context.Context, standby.Session) error
}

// passMove reports false if the call is for this cluster, and then leaves c current.
func (g *Gates) passMove(ctx context.Context, c *guard.Caller, call movingCall) (forwarded bool, err error) {
	m, err := g.admitToMove(ctx, c, call)
	if m == nil {
		return err != nil, err
	}
	local := false
	attempt := func(ctx context.Context, source *standby.Source) (err error) {
		local = source == nil
		if local {
			*c, err = g.Guard.Who(ctx)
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
func (g *Gates) admitToMove(ctx context.Context, c *guard.Caller, call movingCall) (_ *Move, err error) {
	for c.Closed() && g.Role.IsPrimary() {
		if !call.serializable {
			err = g.confirmMove(ctx, c, call)
		}
		if g.Guard.Again(ctx, c, err) {
			if *c, err = g.Guard.Who(ctx); err != nil {
				return nil, err
			}
			continue
		}
		denied := c.View.Allows(c.User, c.Revision, c.Space.Tenant().Prefix, nil, call.writes)
		if err = cmp.Or(err, g.Guard.Count(g.Guard.UnlessMoving(c, denied))); err != nil {
			return nil, err
		}
		return g.moveOf(c), nil
	}
	return nil, nil
}

// confirmMove waits for the sequencer as long as the call would if it were served here, and counts its memory meanwhile.
func (g *Gates) confirmMove(ctx context.Context, c *guard.Caller, call movingCall) error {
	if !call.renews {
		release, err := call.reserve()
		if err != nil {
			return err
		}
		defer release()
	}
	limited := ctx
	if call.writes {
		var cancel context.CancelFunc
		limited, cancel = background.WithTimeout(ctx, g.RequestTimeout)
		defer cancel()
	}
	_, err := g.Router.Confirm(limited, g.Guard.Permit(c, false))
	if limited.Err() != nil {
		return cmp.Or(context.Cause(ctx), router.ErrTimeout)
	}
	return err
}

// withoutMarks returns a request without Hawser's own fields, which are for root.
func withoutMarks(req proto.Message) proto.Message {
	if len(req.ProtoReflect().GetUnknown()) > 0 {
		req = proto.Clone(req)
		req.ProtoReflect().SetUnknown(nil)
	}
	return req
}
