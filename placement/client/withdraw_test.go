package client

import (
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// queueingS is a link whose messages wait until the test takes them.
type queueingS struct{ *fakeS }

func (q queueingS) Send(m *placementpb.ToSequencer) func() bool {
	q.fakeS.Send(m)
	return func() bool {
		before := len(q.sent)
		q.sent = slices.DeleteFunc(q.sent, func(o *placementpb.ToSequencer) bool { return o == m })
		return len(q.sent) < before
	}
}

func TestWithdrawnCallsAreNotSentAndFreeTheirPlace(t *testing.T) {
	f, c, _ := newTest(t)
	c.Start()
	wantSent(t, f, "Subscribe/10")
	var errs []error
	for range 3 { // more calls than MaxCalls
		c.Query(0, nil, func(_ *placementpb.QueryAnswer, err error) { errs = append(errs, err) })()
		withdraw := c.Commit(&placementpb.TxnCommit{Owner: c.NewOwner()}, func(_ *placementpb.TxnResult, err error) { errs = append(errs, err) })
		withdraw()
		withdraw()
	}
	if want := slices.Repeat([]error{ErrWithdrawn}, 6); !slices.Equal(errs, want) || len(c.mu.calls) != 0 {
		t.Errorf("ended with %v and %d transactions kept, want %v and none", errs, len(c.mu.calls), want)
	}
	f.say(1, 10, &placementpb.Cut{First: true})
	wantSent(t, f, "")
}

func TestWithdrawalAfterSending(t *testing.T) {
	f, c, _ := newTest(t)
	c.cfg.Link = queueingS{f}
	c.Start()
	f.say(1, 10, &placementpb.Cut{First: true})
	f.take()
	var errs []error
	compact := func() func() {
		return c.Compact(&placementpb.CompactRequest{Revision: 5}, func(_ *placementpb.CompactResult, err error) { errs = append(errs, err) })
	}

	compact()() // still in the link's queue
	wantSent(t, f, "")

	withdraw := compact()
	id := f.sent[0].GetCompact().Id
	wantSent(t, f, "Compact/10")
	withdraw() // too late, so the answer is delivered
	f.say(1, 10, &placementpb.CompactResult{Id: id})

	withdraw = compact()
	wantSent(t, f, "Compact/10")
	withdraw() // a hand-over would otherwise repeat it
	c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 1, Session: 10, Dismissed: true})
	f.say(2, 11, &placementpb.Cut{First: true})
	wantSent(t, f, "Subscribe/11")

	if want := []error{ErrWithdrawn, nil, ErrSessionOver}; !slices.EqualFunc(errs, want, errors.Is) {
		t.Errorf("ended with %v, want %v", errs, want)
	}
}
