package router

import (
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proxy/admission"
)

// listers builds responses as the router does, and keeps them until the test sends them.
type listers struct {
	*Responses
	ready      []func()
	complete   []*Share
	hasTenants bool
}

// shareOf takes a name such as "user", "tenant a" or "tenant a's events".
func (l *listers) shareOf(name string) *Share {
	s := l.newShare()
	principal, events := strings.CutSuffix(name, "'s events")
	tenant := strings.HasPrefix(principal, "tenant")
	l.hasTenants = l.hasTenants || tenant
	s.client = admission.Holder{Principal: principal, Tenant: tenant, AmongTenants: l.hasTenants, Events: events}
	return s
}

func (l *listers) begin(principal string, mibs int) *Share {
	s := l.shareOf(principal)
	var try func()
	try = func() {
		if fill(s, mibs) == nil {
			l.complete = append(l.complete, s)
		} else {
			s.enqueue(false, func() { l.ready = append(l.ready, try) })
		}
	}
	try()
	return s
}

// sendNext sends the response that was completed first.
func (l *listers) sendNext(t *testing.T) *Share {
	t.Helper()
	for ; len(l.ready) > 0; l.ready = l.ready[1:] {
		l.ready[0]()
	}
	if l.wantHeld(t, 0, l.Limit()); len(l.complete) == 0 {
		t.Fatal("no response is complete")
	}
	s := l.complete[0]
	l.complete = l.complete[1:]
	s.Release()
	return s
}

func TestListDoesNotWaitForAnotherPrincipalsBacklog(t *testing.T) {
	l := &listers{Responses: NewResponses(16 * mib)}
	var backlog, sent []*Share
	for range 20 {
		backlog = append(backlog, l.begin("heavy", 12))
	}
	light := l.begin("light", 6)
	for range len(backlog) + 1 {
		sent = append(sent, l.sendNext(t))
	}
	at := slices.Index(sent, light)
	if at > 2 {
		t.Errorf("%d responses of the backlog came first", at)
	}
	if !slices.Equal(slices.Delete(sent, at, at+1), backlog) {
		t.Error("the backlog was not finished in order")
	}
	l.wantHeld(t, 0, 0)
}

func TestLargeListIsNotStarvedBySmallerOnes(t *testing.T) {
	l := &listers{Responses: NewResponses(16 * mib)}
	for range 8 {
		l.begin("many", 2)
	}
	large := l.begin("large", 15)
	for sent := 0; l.sendNext(t) != large; sent++ {
		if l.begin("many", 2); sent > 50 {
			t.Fatal("the large list is still waiting")
		}
	}
}

func TestPrincipalsThatDoNotReadLeaveMemory(t *testing.T) {
	l := &listers{Responses: NewResponses(256 * mib)}
	var all []*Share
	for _, step := range []struct {
		principal string
		mibs      int
		most      int64
	}{{"tenant a", 4, 96}, {"tenant b", 4, 158}, {"user", 1, 232}} {
		for range 100 {
			all = append(all, l.begin(step.principal, step.mibs))
		}
		l.wantHeld(t, (step.most-16)*mib, step.most*mib)
	}
	if all = append(all, l.begin("tenant c", 8)); !slices.Contains(l.complete, all[len(all)-1]) {
		t.Error("a quiet tenant waits")
	}
	for range all {
		l.sendNext(t)
	}
	if l.wantHeld(t, 0, 0); l.mu.pooled.Total() != 0 {
		t.Errorf("still counted: %v", l.mu.pooled)
	}
}
