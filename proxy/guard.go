package proxy

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// Auth is this node's state of authentication, and of the tenants. Safe for concurrent use.
type Auth interface {
	// View returns the newest state that the node knows.
	View() AuthView
	// Changed returns a channel that is closed when the state is another than the view.
	Changed(AuthView) <-chan struct{}
	Floors
	// Moves returns the gates of the tenants that are moving in (R19).
	Moves() *move.Moves
}

// AuthView is one state of authentication; it does not change, and two are the same
// state if they are equal. Errors are *placementpb.AuthError.
type AuthView interface {
	Enabled() bool
	Revision() uint64
	// Permit is what requests that are allowed by this state carry (R9).
	Permit() uint64
	// Allows says whether a user may read, or write, all keys of an interval as etcd
	// names them; revision is that of the token, 0 if nobody is authenticated.
	Allows(user string, revision uint64, key, rangeEnd []byte, write bool) error
	// Admin says whether a user may do what is for root alone.
	Admin(user string) error
	// Password returns the hash of a user's password. none: it has none; !ok: there is
	// no such user.
	Password(user string) (hash []byte, none, ok bool)
	// RolesOf returns the names of the user's roles; !ok: there is no such user.
	RolesOf(user string) (roles []string, ok bool)
	// PermissionsOf returns the permissions of a role; !ok: there is no such role.
	PermissionsOf(role string) (permissions []*placementpb.AuthPermission, ok bool)
	// Users and Roles return all names.
	Users() []string
	Roles() []string
	// UserID returns the id of a user who exists.
	UserID(user string) uint64
	// GrantedAt returns the revision of a user's newest grant, or 0 (R16).
	GrantedAt(user string) int64
	// SameAccess reports whether a user, its roles and its tenant are as in an earlier state.
	SameAccess(earlier AuthView, user string) bool
	// Tenants returns nil if there are none, and TenantOf if the user has none.
	Tenants() *placementpb.TenantSet
	TenantOf(user string) *placementpb.Tenant
}

// Guard says who asks, and whether he may (etcd/A11, etcd/A12). It checks requests on
// the node's state of authentication; what it allows carries that state's permit, and
// the sequencer refuses it if there is a newer one: then it is checked again.
type Guard struct {
	auth   Auth
	tokens auth.Tokens
	moves  *move.Moves
	// certNames: who has no token and a certificate is the user of its common name
	// (etcd/A5).
	certNames bool

	sessions *auth.Sessions
	// streams has the open *guardedStream as its keys. connections has an *adminpb.UserConnection for each userConnection.
	streams, connections sync.Map

	denied, stale atomic.Uint64
}

// NewGuard returns a guard over the node's state and its tokens. certNames lets the
// common names of client certificates stand for tokens.
func NewGuard(a Auth, tokens auth.Tokens, certNames bool) *Guard {
	return &Guard{auth: a, tokens: tokens, certNames: certNames, moves: a.Moves(), sessions: auth.NewSessions()}
}

// UseSecret replaces the cluster's secret, for tokens and the console's sessions. Calls must not overlap.
func (g *Guard) UseSecret(secret []byte) {
	g.tokens.UseSecret(secret)
	g.sessions.UseSecret(secret)
}

// knowsByCertificate reports whether a certificate can stand for a token now.
func (g *Guard) knowsByCertificate() bool { return g.certNames && g.auth.View().Enabled() }

// caller is who asks, as of one state of authentication.
type caller struct {
	view AuthView
	auth.Identity
	// space is the keys and leases of the user's tenant in that state.
	space tenant.Space
	// move is that tenant's, or nil. Only the caller of a watcher has it.
	move *move.Move
	// shutOut: that tenant's fence rejects this call's reads too (R20).
	shutOut bool
	// unshared: the call must fail once there is a tenant (R19).
	unshared bool
}

// Refusals that the guard makes itself.
var (
	errInvalidToken = &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_TOKEN}
	errUserEmpty    = &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY}
	errOldRevision  = &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION}
)

// who returns the caller; while authentication is off that is nobody, whatever token
// comes. The error is that of a token that is not good, or that of requireUnshared.
func (g *Guard) who(ctx context.Context) (caller, error) {
	c, named, err := g.recognize(ctx)
	if err != nil || !c.view.Enabled() {
		return c, g.count(err)
	}
	if named {
		c.shutOut = shutOut(ctx, c.space)
		g.noteConnection(ctx, c.User)
	}
	return requireUnshared(ctx, c)
}

// recognize finds the caller in the newest state, by its token or else by its certificate, and reports whether it has
// either. Unlike who, it checks and counts nothing more.
func (g *Guard) recognize(ctx context.Context) (c caller, named bool, _ error) {
	if c.view = g.auth.View(); !c.view.Enabled() {
		return c, false, nil
	}
	if token, ok := bearerToken(ctx); ok {
		onStream := ctx.Value(streamTokenKey{}) != nil
		id, valid := g.tokens.Identify(auth.LocalToken(token), c.view.Revision(), onStream)
		if !valid {
			return c, false, errInvalidToken
		}
		c.Identity = id
	} else if name, ok := origin.CommonName(ctx); ok && g.certNames {
		c.User, c.Revision = name, c.view.Revision()
	} else {
		return c, false, nil
	}
	c.space = spaceOf(c.view, c.User)
	return c, true, nil
}

// bearerToken returns a call's token, if it has one.
func bearerToken(ctx context.Context) (string, bool) {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(values) == 0 {
		values = metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameSwagger)
	}
	if len(values) == 0 {
		return "", false
	}
	return strings.TrimPrefix(values[0], "Bearer "), true
}

// outdated says whether there is a newer state than that on which the caller was
// checked, in which he might not be given what was read for him. A read that S was
// not asked about is checked again then: what it found may have come after a change.
func (g *Guard) outdated(c *caller) bool {
	v := g.auth.View()
	changed := v != c.view && (c.unshared || !v.SameAccess(c.view, c.User))
	return changed && (v.Enabled() || c.view.Enabled())
}

// again says whether a request of the caller, which ended with err, is to be checked
// once more: there is a newer state than that on which it was. It waits for it.
func (g *Guard) again(ctx context.Context, c *caller, err error) bool {
	if !errors.Is(err, router.ErrStalePermit) {
		return false
	}
	g.stale.Add(1)
	if g.auth.View() != c.view {
		return true
	}
	t := time.NewTimer(staleRetry)
	defer t.Stop()
	select {
	case <-g.auth.Changed(c.view):
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// staleRetry is how long a request waits for the state of authentication that S has
// before it asks again: the cut that brings it is on its way.
const staleRetry = 20 * time.Millisecond

// count notes a refusal.
func (g *Guard) count(err error) error {
	if err != nil {
		g.denied.Add(1)
	}
	return err
}

// authenticated says whether the caller is somebody, if authentication is on. A tenant's user also needs
// a current token, because an older JWT may be that of a deleted namesake.
func (g *Guard) authenticated(ctx context.Context) (caller, error) {
	c, err := g.who(ctx)
	if err == nil && c.view.Enabled() && c.Revision == 0 && c.User == "" {
		return c, g.count(errUserEmpty)
	}
	if t := c.space.Tenant(); t != nil {
		return c, g.count(c.mayRead(t.Prefix, nil))
	}
	return c, err
}

// admin says whether the caller may do what is for root alone.
func (g *Guard) admin(ctx context.Context) (caller, error) {
	c, err := g.who(ctx)
	if err != nil {
		return c, err
	}
	return c, g.count(c.view.Admin(c.User))
}

// allow says whether the caller may do what the request may do, in whatever branch
// (etcd/R11, etcd/P5, etcd/T12). reads: the request changes nothing.
func (g *Guard) allow(c *caller, req *mvcc.Request, reads bool) error {
	if req.Import != nil {
		if err := c.mayImport(req); err != nil {
			return g.count(err)
		}
	}
	if !c.view.Enabled() {
		return nil
	}
	var err error
	switch {
	case c.shutOut:
		return followwire.ErrFenced
	case req.Range != nil:
		err = c.mayRead(req.Range.Key, req.Range.RangeEnd)
	case req.Put != nil:
		err = c.mayPut(req.Put)
	case req.DeleteRange != nil:
		// In etcd's order: it decides nothing.
		if err = c.mayWrite(req.DeleteRange.Key, req.DeleteRange.RangeEnd); err == nil && req.DeleteRange.PrevKv {
			err = c.mayRead(req.DeleteRange.Key, req.DeleteRange.RangeEnd)
		}
	case req.Txn != nil:
		err = c.mayRun(req.Txn)
	}
	// A token of the future is not good for reads, in etcd either. An empty transaction has checked nothing yet.
	if err == nil && reads && (c.Revision > c.view.Revision() || c.Revision < c.view.Revision() && c.tokenEnded()) {
		err = errOldRevision
	}
	return g.count(err)
}

// mayAll says whether the caller may read, or write, each of the keys; root may.
func (c *caller) mayAll(keys [][]byte, write bool) error {
	if !c.view.Enabled() || len(keys) == 0 || c.view.Admin(c.User) == nil {
		return nil
	}
	for _, key := range keys {
		if err := c.view.Allows(c.User, c.Revision, key, nil, write); err != nil {
			return err
		}
	}
	return nil
}

// mayLease says whether the caller may read, or write, all keys of a lease: who may not
// end it may not use it either (etcd/L5, etcd/L8). It asks for them again, as the caller
// is, when authentication changes meanwhile. A lease that does not live is nobody's.
// The id is a stored one. A tenant's lease is for its users alone, whatever its keys, and they get
// mvcc.ErrLeaseNotFound for any other that lives (R15).
func (g *Guard) mayLease(ctx context.Context, leases *router.Router, c *caller, id int64, write bool) error {
	for {
		if !c.view.Enabled() || c.view.Admin(c.User) == nil {
			return nil
		}
		err := c.mayName(id)
		if err == nil && write {
			err = c.mayChangeTenant()
		}
		if err != nil || c.inOwnBlock(id) {
			return g.count(err)
		}
		l, err := leases.GetLease(ctx, g.permit(c, true), id, c.space.ID() == 0)
		switch {
		case errors.Is(err, mvcc.ErrLeaseNotFound):
			return nil
		case err == nil:
			return g.count(cmp.Or(c.mayUse(id, l), c.mayAll(l.Keys, write)))
		case !g.again(ctx, c, err):
			return err
		}
		if *c, err = g.authenticated(ctx); err != nil {
			return err
		}
	}
}

// tokenEnded reports whether a later change has ended the caller's token.
func (c *caller) tokenEnded() bool {
	return c.Revision != 0 && errors.Is(c.mayRead(nil, nil), errOldRevision)
}

func (c *caller) mayRead(key, rangeEnd []byte) error {
	return c.view.Allows(c.User, c.Revision, key, rangeEnd, false)
}

func (c *caller) mayWrite(key, rangeEnd []byte) error {
	return c.view.Allows(c.User, c.Revision, key, rangeEnd, true)
}

func (c *caller) mayPut(r *pb.PutRequest) error {
	if err := c.mayWrite(r.Key, nil); err != nil {
		return err
	}
	if err := c.mayAttach(r); err != nil || !r.PrevKv {
		return err
	}
	return c.mayRead(r.Key, nil)
}

// mayRun checks compares, both branches, and what is nested in them.
func (c *caller) mayRun(t *pb.TxnRequest) error {
	for _, cmp := range t.Compare {
		if err := c.mayRead(cmp.Key, cmp.RangeEnd); err != nil {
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

func (c *caller) mayDo(op *pb.RequestOp) error {
	switch u := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return c.mayRead(u.RequestRange.GetKey(), u.RequestRange.GetRangeEnd())
	case *pb.RequestOp_RequestPut:
		return c.mayPut(u.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		r := u.RequestDeleteRange
		if r.GetPrevKv() {
			if err := c.mayRead(r.GetKey(), r.GetRangeEnd()); err != nil {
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
