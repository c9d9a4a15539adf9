package simulation

import (
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/authtext"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// authority is what users may do, as one administrator changes it, and what the checker
// knows of that: which states there were, and which must hold by now.
type authority struct {
	record accessRecord
	// states in which authentication is on, by their revisions, as nodes have had them;
	// newest is the highest.
	states map[uint64]*auth.View
	newest uint64
	// acknowledged: whoever was told so knows that this revision is committed, or a higher
	// one. on: authentication is.
	acknowledged uint64
	on           bool
	// first are changes that come before all others.
	first []string
	// asked and life say who has the change that is under way; nil: none is.
	asked *simNode
	life  int
	// passwords are the newest that users were to be given; made numbers them.
	passwords map[string]string
	made      int
}

func newAuthority() authority {
	return authority{
		states: map[uint64]*auth.View{}, acknowledged: auth.FirstRevision, passwords: map[string]string{"u": "p000", "v": "p000"},
		first: []string{"add-user root", "grant-role root root", "add-role r", "add-role s",
			"add-user u p000", "grant-role u r", "add-user v p000", "grant-role v s", "grant r readwrite k00 k99", "enable"},
	}
}

// user is as whom a client asks: one half of them are root.
func (c *simClient) user() string {
	if !c.w.opt.Auth || c.login != "" {
		return c.login
	}
	return [...]string{"", "u", "", "v"}[c.id%4]
}

// saw notes the state that a node has.
func (a *authority) saw(v *auth.View) {
	if r := v.Revision(); v.Enabled() && a.states[r] == nil {
		a.states[r] = v
		a.newest = max(a.newest, r)
	}
}

// change has the administrator change something, or ask for the revision.
func (w *world) changeAuthority() {
	a, n := &w.authority, w.pickServer()
	if n == nil || w.following.copying() || a.asked != nil && a.asked.life == a.life && !a.asked.down {
		return
	}
	// A user's own changes make its requests begin again (R9), so an outage has only those of a bystander.
	var line string
	switch {
	case w.outage == nil:
		line = a.draw(w)
	case len(a.first) == 0:
		line = [...]string{"add-user bystander p000", "delete-user bystander"}[w.rng.IntN(2)]
	default:
		return
	}
	var change *placementpb.AuthChange
	if line != "" {
		change = authtext.MustParse(line)
	}
	a.asked, a.life = n, n.life
	life, before := n.life, a.acknowledged
	n.changeAuth(change, func(res *placementpb.AuthResult, err error) {
		if n.life != life {
			return
		}
		a.asked = nil
		if err != nil || res.Refused && res.Refusal == 0 {
			return // it may have been made, or not
		}
		if len(a.first) > 0 && change != nil {
			a.on = len(a.first) == 1
			a.first = a.first[1:]
		}
		switch {
		case change == nil:
			a.acknowledged = max(a.acknowledged, res.AuthRevision)
		case !res.Refused && change.GetEnable() == nil && change.GetGrantRole() == nil: // these may change nothing
			a.acknowledged = max(a.acknowledged, before+1)
		}
	})
}

// draw returns a change as text, "" for none.
func (a *authority) draw(w *world) string {
	if len(a.first) > 0 {
		return a.first[0]
	}
	user, role := "u", "r"
	if w.rng.IntN(2) == 0 {
		user, role = "v", "s"
	}
	switch w.rng.IntN(10) {
	case 0, 1:
		return ""
	case 2, 3:
		return fmt.Sprintf("grant %s readwrite k00 k99", role)
	case 4:
		return fmt.Sprintf("grant %s read k00 k99", role)
	case 5, 6:
		return fmt.Sprintf("revoke %s k00 k99", role)
	case 7:
		return fmt.Sprintf("revoke-role %s %s", user, role)
	case 8:
		return fmt.Sprintf("grant-role %s %s", user, role)
	}
	a.made++
	a.passwords[user] = fmt.Sprintf("p%03d", a.made)
	return fmt.Sprintf("set-password %s %s", user, a.passwords[user])
}

// asking is as whom a request is made, and what was acknowledged before it began.
type asking struct {
	user string
	// password by which the user has got a token.
	password     string
	acknowledged uint64
	on           bool
	// permit under which it was sent last.
	permit uint64
}

func (a *authority) begin(user string) asking {
	return asking{user: user, acknowledged: a.acknowledged, on: a.on}
}

// proves says whether the password is the user's.
func (as *asking) proves(v *auth.View) bool {
	u := v.User(as.user)
	return u != nil && base64.StdEncoding.EncodeToString(u.Password) == as.password
}

// mayDo says whether the user may do what a request does.
func (as *asking) mayDo(v *auth.View, req *mvcc.Request) bool {
	for _, s := range req.Spans() {
		end := s.End
		if end == nil {
			end = []byte{0}
		}
		if v.Allows(as.user, v.Revision(), s.Start, end, s.Write) != nil {
			return false
		}
	}
	return true
}

// keepTokens starts the node without tokens, and has them end with their users and passwords.
func (n *simNode) keepTokens() {
	n.tokens = map[string]string{}
	n.front().Auth.Ended = func(user string, all bool) {
		if n.w.opt.Plant == TokenKept {
			return
		}
		if delete(n.tokens, user); all {
			clear(n.tokens)
		}
	}
}

// errDenied is what a guard answers.
var errDenied = errors.New("simulation: permission denied")

// send sends the client's request as the node's guard lets it pass (guard.Guard), and again
// when authentication has changed meanwhile. What is refused on a state that is not the
// newest is looked at again.
func (c *simClient) send(op *history.Op, req *mvcc.Request) {
	w, n, life := c.w, c.node, c.life
	mine := func() bool { return c.op == op && n.life == life }
	again := func() {
		n.after(staleRetry, func() {
			if mine() {
				c.send(op, req)
			}
		})
	}
	v := n.front().Auth.View()
	w.authority.saw(v)
	if v.Enabled() && c.as.user != "" {
		var known bool
		if c.as.password, known = n.tokens[c.as.user]; !known {
			c.as.password = w.authority.passwords[c.as.user]
		}
		if !known && !c.as.proves(v) || !c.as.mayDo(v, req) {
			n.front().Client.ChangeAuth("", nil, func(res *placementpb.AuthResult, err error) {
				switch {
				case !mine():
				case err != nil || res.Refused || res.AuthRevision > v.Revision():
					again()
				default:
					c.end(history.Refused, nil, errDenied)
				}
			})
			return
		}
		n.tokens[c.as.user] = c.as.password
	}
	c.as.permit = access.PersonalPermit(v.Permit(), c.as.user, false)
	passed := *req
	passed.Permit = c.as.permit
	leave := c.enter(n, &passed, func(res *mvcc.Result, err error) {
		switch {
		case !mine():
		case errors.Is(err, router.ErrStalePermit):
			w.stats.Stale++
			again()
		default:
			if err == nil {
				w.failedIf(w.authority.check(&c.as, req, op.Call))
			}
			c.answered(res, err)
		}
	})
	if mine() {
		c.leave = leave
	}
}

// check looks whether a request that was done might be: one of the states that there were
// from before it began until now allows it, and so does the harness's own record.
// A serializable read may rest on an older one.
func (a *authority) check(as *asking, req *mvcc.Request, began int64) error {
	if req.IsSerializable() || as.user == "" || as.user == "root" || !as.on {
		return nil
	}
	if err := a.record.checkRequest(as.user, req, began); err != nil {
		return err
	}
	for r := as.acknowledged; r <= a.newest; r++ {
		if v := a.states[r]; v == nil || as.proves(v) && as.mayDo(v, req) {
			return nil // no node has told of it, or it allows
		}
	}
	return fmt.Errorf("%s did %v with password %s and permit %d: no state of authentication allows it from revision %d on, which was acknowledged before it began",
		as.user, req.Spans(), as.password, as.permit, as.acknowledged)
}

// staleRetry is after what time a node looks again at a request that was refused because
// authentication has changed.
const staleRetry = 20 * time.Millisecond
