package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// fakeS records what the client sends; the test answers.
type fakeS struct {
	sent   []*placementpb.ToSequencer
	inline bool
	c      *Client
}

func (f *fakeS) Send(m *placementpb.ToSequencer) (recall func() bool) {
	f.sent = append(f.sent, m)
	return nil
}

func (*fakeS) Probe(uint64, *placementpb.ToSequencer) {}

func (f *fakeS) Query(_, _, _ uint64, ranges []*placementpb.RangeEpoch, marks []int64) (int64, int64, bool) {
	for i, r := range ranges {
		marks[i] = int64(r.RangeId)
	}
	return 50, 3, f.inline
}

// take returns what was sent since the last call, in short.
func (f *fakeS) take() string {
	var words []string
	for _, m := range f.sent {
		kind := strings.TrimPrefix(fmt.Sprintf("%T", m.Body), "*placementpb.ToSequencer_")
		words = append(words, fmt.Sprintf("%s/%d", kind, m.Session))
	}
	f.sent = nil
	return strings.Join(words, " ")
}

func (f *fakeS) say(epoch, session uint64, body any) {
	m := &placementpb.FromSequencer{ClusterId: 7, Epoch: epoch, Session: session}
	switch b := body.(type) {
	case nil:
	case *placementpb.Cut:
		m.Body = &placementpb.FromSequencer_Cut{Cut: b}
	case *placementpb.QueryAnswer:
		m.Body = &placementpb.FromSequencer_Query{Query: b}
	case *placementpb.TxnResult:
		m.Body = &placementpb.FromSequencer_Txn{Txn: b}
	case *placementpb.SplitResult:
		m.Body = &placementpb.FromSequencer_Split{Split: b}
	case *placementpb.CompactResult:
		m.Body = &placementpb.FromSequencer_Compact{Compact: b}
	case *placementpb.Grant:
		m.Body = &placementpb.FromSequencer_Grant{Grant: b}
	case *placementpb.Registered:
		m.Body = &placementpb.FromSequencer_Registered{Registered: b}
	case *placementpb.Decided:
		m.Body = &placementpb.FromSequencer_Decided{Decided: b}
	case *placementpb.Unlatch:
		m.Body = &placementpb.FromSequencer_Unlatch{Unlatch: b}
	case *placementpb.Deactivated:
		m.Body = &placementpb.FromSequencer_Deactivated{Deactivated: b}
	case *placementpb.Wake:
		m.Body = &placementpb.FromSequencer_Wake{Wake: b}
	default:
		panic(fmt.Sprintf("%T", body))
	}
	f.c.Deliver(m)
}

// events is what the node was told, in order.
type events []string

func newTest(t *testing.T) (*fakeS, *Client, *events) {
	t.Helper()
	f, ev := &fakeS{}, &events{}
	c := newClient(Config{
		ClusterID: 7, NodeID: 1, FirstSession: 10, Link: f, MaxCalls: 4,
		Range:      func(id uint64, m *placementpb.FromSequencer) { *ev = append(*ev, fmt.Sprintf("range %d", id)) },
		NewSession: func(e, s uint64) { *ev = append(*ev, fmt.Sprintf("session %d/%d", e, s)) },
		Cut:        func(c *placementpb.Cut) { *ev = append(*ev, fmt.Sprintf("cut %d", c.Revision)) },
	})
	f.c = c
	return f, c, ev
}

func (e *events) want(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(*e, want) {
		t.Fatalf("the node was told %q, want %q", *e, want)
	}
	*e = nil
}

func wantSent(t *testing.T, f *fakeS, want string) {
	t.Helper()
	if got := f.take(); got != want {
		t.Fatalf("sent %q, want %q", got, want)
	}
}

// R6: a session begins with its first cut; the directory comes before the
// leaders hear of it, and what was asked before is sent then.
func TestSessionBeginsWithTheFirstCut(t *testing.T) {
	f, c, ev := newTest(t)
	var got *placementpb.QueryAnswer
	c.Query(0, []*placementpb.RangeEpoch{{RangeId: 3, Epoch: 1}}, func(a *placementpb.QueryAnswer, err error) { got = a })
	c.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{}}) // no session: dropped
	wantSent(t, f, "")
	c.Start()
	wantSent(t, f, "Subscribe/10")
	if _, _, ok := c.Session(); ok {
		t.Fatal("established before the first cut")
	}
	f.say(2, 10, &placementpb.Cut{First: true, Revision: 5})
	ev.want(t, "cut 5", "session 2/10")
	wantSent(t, f, "Query/10")
	f.say(2, 10, &placementpb.QueryAnswer{Id: 1, Revision: 9})
	if got.GetRevision() != 9 {
		t.Fatalf("answered %v", got)
	}
	f.say(2, 10, &placementpb.QueryAnswer{Id: 1, Revision: 10}) // nobody waits any more
	if got.GetRevision() != 9 {
		t.Fatalf("answered twice: %v", got)
	}
	f.say(2, 10, &placementpb.Cut{Revision: 6})
	for _, body := range []any{
		&placementpb.Grant{RangeId: 6}, &placementpb.Registered{RangeId: 1}, &placementpb.Decided{RangeId: 2},
		&placementpb.Unlatch{RangeId: 3}, &placementpb.Deactivated{RangeId: 4}, &placementpb.Wake{RangeId: 5},
	} {

		f.say(2, 10, body)
	}
	ev.want(t, "cut 6", "range 6", "range 1", "range 2", "range 3", "range 4", "range 5")
}

func TestQueryIsAnsweredAtOnceWhereTheLinkCan(t *testing.T) {
	f, c, _ := newTest(t)
	f.inline = true
	c.Start()
	f.say(2, 10, &placementpb.Cut{First: true})
	f.take()
	for n := range 7 {
		var ranges []*placementpb.RangeEpoch
		for id := range n {
			ranges = append(ranges, &placementpb.RangeEpoch{RangeId: uint64(id + 1)})
		}
		called := 0
		c.Query(0, ranges, func(a *placementpb.QueryAnswer, err error) {
			called++
			if err != nil || a.Revision != 50 || a.Compacted != 3 || len(a.Marks) != n {
				t.Fatalf("%v, %v", a, err)
			}
			for i, m := range a.Marks {
				if m != int64(i+1) {
					t.Fatalf("marks %v", a.Marks)
				}
			}
		})
		if called != 1 {
			t.Fatalf("called %d times", called)
		}
	}
	wantSent(t, f, "")
}

// A node never turns back to an older S, drops what is of an older session or
// another cluster, and begins a new session with a newer S.
func TestOldEpochsAndSessionsAreDropped(t *testing.T) {
	f, c, ev := newTest(t)
	c.Start()
	f.say(5, 10, &placementpb.Cut{First: true, Revision: 1})
	ev.want(t, "cut 1", "session 5/10")
	f.take()

	f.say(4, 10, &placementpb.Cut{Revision: 2})
	f.say(4, 10, nil)
	f.say(5, 9, &placementpb.Cut{Revision: 2})
	f.say(5, 9, &placementpb.Cut{First: true, Revision: 2})
	f.say(5, 0, nil) // the hello of a new S to all, late
	c.Deliver(&placementpb.FromSequencer{ClusterId: 8, Epoch: 9})
	ev.want(t)
	wantSent(t, f, "")

	f.say(6, 10, &placementpb.Grant{RangeId: 1})
	ev.want(t)
	wantSent(t, f, "Subscribe/11")
	f.say(5, 11, &placementpb.Cut{First: true, Revision: 3})
	ev.want(t)
	f.say(6, 11, &placementpb.Cut{First: true, Revision: 3})
	ev.want(t, "cut 3", "session 6/11")

	// S does not know the session, by its own word.
	f.say(6, 11, nil)
	wantSent(t, f, "Subscribe/12")
	// While the node waits, another hello makes it subscribe again.
	f.say(6, 0, nil)
	wantSent(t, f, "Subscribe/13")
	f.say(6, 13, &placementpb.Grant{RangeId: 1}) // before the first cut
	f.say(6, 12, &placementpb.Cut{First: true})
	ev.want(t)
	f.say(6, 13, &placementpb.Cut{First: true, Revision: 4})
	ev.want(t, "cut 4", "session 6/13")
}

// What a leader means for an older session is not sent in a newer one.
func TestSendKeepsTheSessionItIsGiven(t *testing.T) {
	f, c, _ := newTest(t)
	c.Start()
	f.say(5, 10, &placementpb.Cut{First: true})
	f.take()
	c.Send(&placementpb.ToSequencer{Session: 9, Body: &placementpb.ToSequencer_Grant{}})
	wantSent(t, f, "")
	c.Send(&placementpb.ToSequencer{Session: 10, Body: &placementpb.ToSequencer_Grant{}})
	c.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{}})
	c.Abort(c.NewOwner())
	wantSent(t, f, "Grant/10 Grant/10 TxnAbort/10")
}

// When a session ends, queries are asked again; what may have been decided is
// told so.
func TestCallsWhenTheSessionEnds(t *testing.T) {
	f, c, _ := newTest(t)
	c.Start()
	f.say(5, 10, &placementpb.Cut{First: true})
	f.take()
	var log events
	note := func(what string) func(error) {
		return func(err error) {
			switch {
			case errors.Is(err, ErrSessionOver):
				log = append(log, what+" over")
			case errors.Is(err, ErrOverloaded):
				log = append(log, what+" overloaded")
			case errors.Is(err, ErrStopped):
				log = append(log, what+" stopped")
			case err == nil:
				log = append(log, what)
			default:
				t.Error(err)
			}
		}
	}
	query, commit, split, compact, more := note("query"), note("commit"), note("split"), note("compact"), note("more")
	c.Query(0, nil, func(_ *placementpb.QueryAnswer, err error) { query(err) })
	c.Commit(&placementpb.TxnCommit{Owner: c.NewOwner()}, func(_ *placementpb.TxnResult, err error) { commit(err) })
	c.Split(0, []byte("m"), func(_ *placementpb.SplitResult, err error) { split(err) })
	c.Compact(&placementpb.CompactRequest{Revision: 3}, func(_ *placementpb.CompactResult, err error) { compact(err) })
	c.Compact(&placementpb.CompactRequest{Revision: 4}, func(_ *placementpb.CompactResult, err error) { more(err) }) // MaxCalls
	log.want(t, "more overloaded")
	wantSent(t, f, "Query/10 TxnCommit/10 Split/10 Compact/10")

	c.Start()
	log.want(t, "commit over", "split over", "compact over")
	c.Split(0, []byte("m"), func(_ *placementpb.SplitResult, err error) { split(err) })
	wantSent(t, f, "Subscribe/11")
	f.say(5, 11, &placementpb.Cut{First: true})
	wantSent(t, f, "Query/11 Split/11") // in the order made
	f.say(5, 11, &placementpb.SplitResult{Id: 5})
	log.want(t, "split")

	c.Stop()
	log.want(t, "query stopped")
	c.Compact(&placementpb.CompactRequest{Revision: 3}, func(_ *placementpb.CompactResult, err error) { compact(err) })
	log.want(t, "compact stopped")
	c.Start()
	f.say(6, 12, &placementpb.Cut{First: true})
	wantSent(t, f, "")
}

// Answers find their questions: transactions by owner, the rest by number.
func TestAnswersFindTheirQuestions(t *testing.T) {
	f, c, _ := newTest(t)
	c.Start()
	f.say(5, 10, &placementpb.Cut{First: true})
	var log events
	owners := []*placementpb.TxnID{c.NewOwner(), c.NewOwner()}
	if o := owners[1]; o.NodeId != 1 || o.Session != 10 || o.Number == owners[0].Number {
		t.Fatalf("owners %v", owners)
	}
	for _, o := range owners {
		c.Commit(&placementpb.TxnCommit{Owner: o}, func(r *placementpb.TxnResult, err error) {
			log = append(log, fmt.Sprintf("txn %d at %d %v", o.Number, r.GetRevision(), err))
		})
	}
	c.Compact(&placementpb.CompactRequest{Revision: 3}, func(r *placementpb.CompactResult, err error) {
		log = append(log, fmt.Sprintf("compact at %d %v", r.GetRevision(), err))
	})
	f.say(5, 10, &placementpb.TxnResult{Owner: owners[1], Revision: 8})
	f.say(5, 10, &placementpb.TxnResult{Owner: &placementpb.TxnID{Session: 1, Number: 1}, Revision: 9})
	f.say(5, 10, &placementpb.CompactResult{Id: 3, Revision: 9})
	f.say(5, 10, &placementpb.TxnResult{Owner: owners[0], Revision: 7})
	log.want(t, "txn 2 at 8 <nil>", "compact at 9 <nil>", "txn 1 at 7 <nil>")
}

// A node without a replica of the meta group cannot confirm anything by itself (R1).
func TestNodeWithoutMetaReplicaConfirmsNothing(t *testing.T) {
	f, c, ev := newTest(t)
	c.Start()
	f.say(2, 10, &placementpb.Cut{First: true, Revision: 5})
	*ev = nil
	c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 2, Session: 10, CheckTerm: true, Body: &placementpb.FromSequencer_Grant{Grant: &placementpb.Grant{RangeId: 4}}})
	ev.want(t)
}

// FuzzDeliver: nothing that S could say is a panic, and cuts reach the node
// only within an established session.
func FuzzDeliver(f *testing.F) {
	f.Add([]byte{0, 10, 1, 0, 10, 2, 1, 10, 0, 2, 11, 1})
	f.Fuzz(func(t *testing.T, script []byte) {
		s := &fakeS{}
		established := false
		c := newClient(Config{
			ClusterID: 7, NodeID: 1, FirstSession: 10, Link: s,
			Range: func(uint64, *placementpb.FromSequencer) {
				if !established {
					t.Fatal("a range hears of S without a session")
				}
			},
			NewSession: func(uint64, uint64) { established = true },
			Cut: func(c *placementpb.Cut) {
				if !c.First && !established {
					t.Fatal("a cut without a first one")
				}
			},
		})
		s.c = c
		c.Start()
		bodies := []any{nil, &placementpb.Cut{First: true}, &placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{{}}},
			&placementpb.QueryAnswer{}, &placementpb.TxnResult{}, &placementpb.Grant{RangeId: 1}, &placementpb.SplitResult{}}
		var highest uint64
		for i := 0; i+2 < len(script) && i < 300; i += 3 {
			s.say(uint64(script[i]), uint64(script[i+1]), bodies[int(script[i+2])%len(bodies)])
			e, _, _ := c.Session()
			if e < highest {
				t.Fatalf("turned back from S %d to %d", highest, e)
			}
			highest = e
		}
	})
}

// R1: an answer that no round has confirmed is taken only while this node has not seen a later
// term of the meta group, in which it may have voted for another S.
func TestAnswerAfterAVoteIsDropped(t *testing.T) {
	f, c, ev := newTest(t)
	term := uint64(2)
	c.cfg.MetaReplica, c.cfg.MetaTerm = 3, func() uint64 { return term }
	c.Start()
	if got := f.sent[0].GetSubscribe().MetaReplica; got != 3 {
		t.Fatalf("subscribes with replica %d", got)
	}
	f.say(2, 10, &placementpb.Cut{First: true, Revision: 5})
	*ev = nil
	var answers []int64
	ask := func() {
		c.Query(0, nil, func(a *placementpb.QueryAnswer, err error) { answers = append(answers, a.GetRevision()) })
	}
	answer := func(id uint64, rev int64) {
		c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 2, Session: 10, CheckTerm: true, Body: &placementpb.FromSequencer_Query{
			Query: &placementpb.QueryAnswer{Id: id, Revision: rev}}})
	}
	ask()
	answer(1, 6)
	ask()
	term = 3
	answer(2, 7)
	c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 2, Session: 10, CheckTerm: true, Body: &placementpb.FromSequencer_Grant{Grant: &placementpb.Grant{RangeId: 4}}})
	ev.want(t)
	if !slices.Equal(answers, []int64{6}) {
		t.Fatalf("answered with the revisions %v, want only 6", answers)
	}
	// The next S is asked again.
	f.take()
	f.say(3, 0, nil)
	f.say(3, 11, &placementpb.Cut{First: true, Revision: 8})
	wantSent(t, f, "Subscribe/11 Query/11")
}

// R4: a range's grants arrive without a gap. Rejections and grants to fast ranges need no
// confirmation, but must not pass a grant that was dropped.
func TestNoGrantFollowsADroppedOne(t *testing.T) {
	f, c, _ := newTest(t)
	var got []uint64
	c.cfg.MetaReplica, c.cfg.MetaTerm = 3, func() uint64 { return 3 }
	c.cfg.Range = func(_ uint64, m *placementpb.FromSequencer) { got = append(got, m.GetGrant().Seq) }
	grant := func(epoch, session, rangeID, seq uint64, checkTerm bool) {
		c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: epoch, Session: session, CheckTerm: checkTerm,
			Body: &placementpb.FromSequencer_Grant{Grant: &placementpb.Grant{RangeId: rangeID, Seq: seq}}})
	}
	c.Start()
	f.say(2, 10, &placementpb.Cut{First: true, Revision: 5})
	grant(2, 10, 4, 1, true)
	grant(2, 10, 4, 2, false)
	grant(2, 10, 5, 3, false) // another range
	f.say(3, 0, nil)
	f.say(3, 11, &placementpb.Cut{First: true, Revision: 8})
	grant(2, 10, 4, 4, true) // late, from the old sequencer
	grant(3, 11, 4, 5, false)
	if want := []uint64{3, 5}; !slices.Equal(got, want) {
		t.Errorf("the ranges got the grants %v, want %v", got, want)
	}
}

// R2: what a sequencer has not answered when it dismisses the node is asked of the next
// one, and until that one speaks the ranges may use the grants that they were sent.
func TestDismissedNodeAsksAgain(t *testing.T) {
	f, c, _ := newTest(t)
	c.Start()
	f.say(2, 10, &placementpb.Cut{First: true})
	unanswered := func(_ *placementpb.CompactResult, err error) { t.Errorf("the request ends: %v", err) }
	c.Compact(&placementpb.CompactRequest{Permit: 0, Revision: 3}, unanswered)
	c.Deliver(&placementpb.FromSequencer{ClusterId: 7, Epoch: 2, Session: 10, Dismissed: true})
	c.Compact(&placementpb.CompactRequest{Permit: 0, Revision: 4}, unanswered)
	wantSent(t, f, "Subscribe/10 Compact/10 Subscribe/11")
	if e, session, ok := c.Session(); e != 2 || session != 10 || !ok {
		t.Errorf("ranges see session %d of epoch %d, %v", session, e, ok)
	}
	f.say(3, 0, nil)
	if _, _, ok := c.Session(); ok {
		t.Error("the session counts though a newer sequencer has spoken")
	}
	f.say(3, 12, &placementpb.Cut{First: true})
	wantSent(t, f, "Subscribe/12 Compact/12 Compact/12")
}

// noClock never asks for the time.
type noClock struct{}

func (noClock) Ask(bool) *placementpb.ClockReading { return nil }
func (noClock) Learn(*placementpb.ClockReading)    {}

// newClient returns the client of an up-to-date node that ignores the time and heartbeats.
func newClient(cfg Config) *Client {
	cfg.Clock, cfg.Heartbeat = noClock{}, func(uint64, *placementpb.Heartbeat) {}
	return New(cfg)
}
