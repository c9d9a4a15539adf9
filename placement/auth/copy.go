package auth

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Copy is a node's state of authentication: that of the newest cut. Requests are
// checked on it; the sequencer refuses those that were checked on an older one than
// its own (R9).
type Copy struct {
	view atomic.Pointer[View]
	// known is closed by markKnown.
	known     chan struct{}
	markKnown func()
	// Ended is told of each user whose tokens are void from now on: it was deleted, or
	// has another password. all: of all users, authentication was turned off. It is
	// called when the change is seen, and before Cut returns: a token that was given on
	// the state before is there then. By one goroutine at a time. Whoever keeps tokens sets it
	// before the first cut.
	Ended func(user string, all bool)
}

// NewCopy returns the state of a new cluster, until the first cut.
func NewCopy() *Copy {
	c := &Copy{known: make(chan struct{}), Ended: func(string, bool) {}}
	c.markKnown = sync.OnceFunc(func() { close(c.known) })
	c.view.Store(NewView(New()))
	return c
}

// View returns the newest state.
func (c *Copy) View() *View { return c.view.Load() }

// WhenKnown returns a channel that is closed once View has the state of a cut.
func (c *Copy) WhenKnown() <-chan struct{} { return c.known }

// Changed returns a channel that is closed when the state is another than v, which View has returned.
func (c *Copy) Changed(v *View) <-chan struct{} { return v.superseded }

// Cut takes what a cut of the node's subscription says; the calls come in order. An
// error means that the sequencer said what cannot be: it is not taken.
func (c *Copy) Cut(cut *placementpb.Cut) error {
	old := c.view.Load()
	s := old.State
	var ended []string
	all := false
	var err error
	if cut.First || cut.Auth != nil {
		if s, err = FromSnapshot(cut.Auth); err != nil {
			return fmt.Errorf("auth: whole state: %w", err)
		}
	}
	if cut.First {
		// A restore by a release up to 0.5.0 can leave dates in the future. Only a follower's can be true (R16).
		if cut.Revision > 0 && (!cut.Follow.ReadOnly() || cut.Follow.Mode == placementpb.FollowMode_FOLLOW_MODE_FENCED) {
			s = s.grantedBy(cut.Revision)
		}
		switch {
		case old.enabled && s.personalSince != 0 && s.personalSince <= old.revision && old.revision < s.revision:
			ended = replacedUsers(old.State, s, true) // their rows record all that was missed (R15)
		case s.revision != old.revision || s.enabled != old.enabled:
			all = true // what happened to users meanwhile is not known
		default:
			ended = replacedUsers(old.State, s, false) // a follower's source may be at the same revision
		}
	} else if cut.Auth != nil { // a follower has taken its source's
		all = old.enabled && !s.enabled
		ended = replacedUsers(old.State, s, false)
	}
	for _, change := range cut.AuthChanges {
		if s, _, err = s.Apply(change); err != nil {
			return fmt.Errorf("auth: change %T at %v: %w", change.GetChange(), s, err)
		}
		switch ch := change.Change.(type) {
		case *placementpb.AuthChange_Disable:
			all = true
		case *placementpb.AuthChange_DeleteUser:
			ended = append(ended, ch.DeleteUser.Name)
		case *placementpb.AuthChange_SetPassword:
			ended = append(ended, ch.SetPassword.Name)
		}
	}
	if cut.First {
		defer c.markKnown()
	}
	if s == old.State {
		return nil
	}
	next := NewView(s)
	next.before = old.now
	c.view.Store(next)
	close(old.superseded)
	for _, user := range ended {
		c.Ended(user, false)
	}
	if all {
		c.Ended("", true)
	}
	return nil
}

// replacedUsers returns the users of old that are gone in next, or have another password. If next records
// all changes since old, it adds those who have had one, which may have been undone.
func replacedUsers(old, next *State, recorded bool) (names []string) {
	old.Users(func(was *User) {
		u := next.User(was.Name)
		if u == nil || u.NoPassword != was.NoPassword || !bytes.Equal(u.Password, was.Password) || recorded && u.changed > old.revision {
			names = append(names, was.Name)
		}
	})
	return names
}
