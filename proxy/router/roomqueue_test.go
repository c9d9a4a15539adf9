package router

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

type namedPacer struct {
	mvcc.Pacer
	name string
}

func (p namedPacer) Principal() string { return p.name }
func (namedPacer) Pause()              {}

// listers builds responses as the router does, and keeps them until the test sends them.
type listers struct {
	*Responses
	ready    []func()
	complete []*Share
}

func (l *listers) begin(principal string, mibs int) *Share {
	s := l.NewShare()
	s.pacer = namedPacer{name: principal}
	var try func()
	try = func() {
		if fill(s, mibs) == nil {
			l.complete = append(l.complete, s)
		} else {
			l.whenRoom(s, func() { l.ready = append(l.ready, try) })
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
