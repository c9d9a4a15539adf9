package router

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// newPacer returns that of a list. If overloaded, its admission has just rejected a request.
func newPacer(t *testing.T, overloaded bool) *admission.Scanner {
	c := admission.New(admission.Config{
		MaxBytes: 1 << 20, Now: func() time.Duration { return time.Second }, After: func(time.Duration, func()) func() { return func() {} },
		Congested: func() bool { return false }, Background: workbudget.New(background.Uptime, new(monitor.Monitor), 2),
	}, func(int64, bool) bool { return true })
	request := admission.ForLease(mvcc.Client{Principal: "flood"}, admission.Write)
	ticket, err := c.Submit(request)
	if err != nil {
		t.Fatal(err)
	}
	for overloaded && err == nil {
		_, err = c.Submit(request)
	}
	return ticket.Scanner(t.Context())
}

// A response spills after it has outgrown its memory, or has waited for it in vain.
func TestOverloadShedsTheSameListsOnBothWaysToDisk(t *testing.T) {
	for name, c := range map[string]struct {
		page, overloaded, host, spills bool
	}{
		"list":                    {spills: true},
		"list in overload":        {overloaded: true},
		"page in overload":        {page: true, overloaded: true, spills: true},
		"host's list in overload": {overloaded: true, host: true, spills: true},
	} {
		responses := NewResponses(0)
		responses.CreateFile = new(onlyFile).create
		newShare := func() *Share {
			s := responses.newShare()
			s.translator = storedRows{}
			s.list = rangeCall{req: &pb.RangeRequest{}, mayExceed: true}
			if c.page {
				s.list.req.Limit = 10
			}
			s.pacer = newPacer(t, c.overloaded)
			s.client.Host = c.host
			return s
		}
		large := newShare()
		if err := large.outgrow(); (large.place == inFile) != c.spills {
			t.Errorf("%s: for its size it takes place %d (%v)", name, large.place, err)
		}
		late, w := newShare(), newWorld(t, 1)
		if _, err := responses.Hold(t.Context(), responses.Limit()); err != nil {
			t.Fatal(err)
		}
		waited := errors.New("it still waits")
		w.router.startWaitForRoom(late, ErrNoRoom, func(err error) { waited = err })
		if w.tick(); (late.place == inFile) != c.spills || (waited == nil) != c.spills {
			t.Errorf("%s: after a wait it takes place %d (%v)", name, late.place, waited)
		}
	}
}
