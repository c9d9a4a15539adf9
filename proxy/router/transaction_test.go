package router

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// TestTransaction answers the calls of one attempt as testdata/transactions says. Commands:
//
//	begin                     a new attempt over the ranges of the body; at-once: they
//	                          are on other nodes; cancelled: the caller has left
//	latched term=2 session=3  the leader gave the last latch, or with r=2 that of a range
//	latch-failed [retry|stale] the leader gave none; retry: the reason passes
//	evaluated a=1 d=x@9 e-    effects: put, put with a lease, delete; none: nothing to do
//	evaluation-failed [retry]
//	decided rev=7             the sequencer (S) decided it at revision 7
//	refused ABORTED           S refused it for this reason
//	lost                      no answer of S will come
//	cancel                    the caller left
//
// A range is r2@3 [c,m), the epoch 1 if it is not given; it writes all of its
// span, or what is said: reads, touches [d,e).
//
// Each prints the calls of the attempt, and what it then waits for.
func TestTransaction(t *testing.T) {
	datadriven.Walk(t, "testdata/transactions", func(t *testing.T, path string) {
		var s *script
		owner := uint64(0)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "begin" {
				owner++
				s = beginScript(t, d, owner)
			} else {
				s.do(t, d)
			}
			defer s.out.Reset()
			return s.out.String() + s.state + "\n"
		})
	})
}

// script is the ranges and the sequencer of one attempt. It answers nothing by itself.
type script struct {
	Ranges
	Sequencer
	r     *Router
	x     *transaction
	out   strings.Builder
	state string

	// The callbacks that the attempt has left. latches is by range, and has the last one under 0 too.
	latches          map[uint64]func(rangepb.LatchAnswer)
	decide           func(*placementpb.TxnResult, error)
	cancel, evaluate func()
	// What the evaluation returns.
	steps [][]mvcc.Effect
	err   error
}

// leadsNone are the peers of a node that leads no range.
type leadsNone struct{ Peers }

func (leadsNone) LeadsAll([]uint64) bool { return false }

func beginScript(t *testing.T, d *datadriven.TestData, owner uint64) *script {
	s := &script{latches: map[uint64]func(rangepb.LatchAnswer){}}
	cfg := Config{Ranges: s, Sequencer: s, After: func(time.Duration, func()) func() { return func() {} }}
	if d.HasArg("at-once") {
		cfg.Peers = leadsNone{}
	}
	s.r = newRouter(cfg)
	t.Cleanup(s.r.Stop)
	o := &write{r: s.r, req: &mvcc.Request{}, share: s.r.cfg.Responses.newShare(), spans: s.setDirectory(t, d), dir: s.r.Directory()}
	exec := func(f func()) { s.evaluate = f; s.called("evaluating", "evaluate") }
	s.cancel = start(s.r, exec, func(t *task) (int64, error) {
		defer func() { s.state = "ended" }()
		if o.t = t; d.HasArg("cancelled") {
			t.end(ErrCanceled)
		}
		s.x = o.newTransaction(&placementpb.TxnID{NodeId: 1, Session: 1, Number: owner})
		return s.x.run(func(mvcc.View) ([][]mvcc.Effect, error) { return s.steps, s.err })
	}, s.ended)
	return s
}

func (s *script) do(t *testing.T, d *datadriven.TestData) {
	var id uint64
	d.MaybeScanArgs(t, "r", &id)
	switch d.Cmd {
	case "latched":
		var a rangepb.LatchAnswer
		d.ScanArgs(t, "term", &a.Term)
		d.ScanArgs(t, "session", &a.Session)
		s.latches[id](a)
	case "latch-failed":
		a := rangepb.LatchAnswer{Err: errors.New("no latch")}
		switch {
		case d.HasArg("retry"):
			a.Err = &rangepb.Error{Kind: rangepb.NotLeader}
		case d.HasArg("stale"):
			a.Err = &rangepb.Error{Kind: rangepb.Stale}
		}
		s.latches[id](a)
	case "evaluated":
		s.steps = parseSteps(d)
		s.evaluate()
	case "evaluation-failed":
		if s.err = errors.New("no luck"); d.HasArg("retry") {
			s.err = &rangepb.Error{Kind: rangepb.Unresolved}
		}
		s.evaluate()
	case "decided":
		res := &placementpb.TxnResult{}
		d.ScanArgs(t, "rev", &res.Revision)
		s.decide(res, nil)
	case "refused":
		reason, ok := placementpb.RefusalReason_value["REFUSAL_REASON_"+d.CmdArgs[0].Key]
		if !ok {
			t.Fatalf("no reason %s", d.CmdArgs[0].Key)
		}
		s.decide(&placementpb.TxnResult{Refused: true, Reason: placementpb.RefusalReason(reason)}, nil)
	case "lost":
		s.decide(nil, errSession)
	case "cancel":
		s.cancel()
	default:
		t.Fatalf("unknown command %s", d.Cmd)
	}
}

// setDirectory gives the router the ranges of the body, with others in the gaps. It returns their spans.
func (s *script) setDirectory(t *testing.T, d *datadriven.TestData) (spans []mvcc.Access) {
	cut, from := &placementpb.Cut{First: true}, []byte{}
	add := func(id, epoch uint64, end []byte) {
		cut.Descriptors, from = append(cut.Descriptors, &rangepb.RangeDescriptor{RangeId: id, Epoch: epoch, Start: from, End: end}), end
	}
	for i, p := range parseParts(t, d) {
		if string(from) != string(p.Range.Start) {
			add(uint64(101+i), 1, p.Range.Start)
		}
		add(p.Range.RangeId, p.Range.Epoch, p.Range.End)
		spans = append(spans, p.Spans...)
	}
	if from != nil {
		add(100, 1, nil)
	}
	dir, err := (*Directory)(nil).Apply(cut)
	if err != nil {
		t.Fatal(err)
	}
	s.r.dir.Store(dir)
	return spans
}

// called prints a call, whose answer the attempt awaits in a state.
func (s *script) called(state, format string, args ...any) {
	s.state = state
	fmt.Fprintf(&s.out, format+"\n", args...)
}

func (s *script) Prefetch(mvcc.OpenView, []mvcc.Access, bool) {}

func (s *script) Latch(id, epoch uint64, _ *placementpb.TxnID, _ []mvcc.Access, done func(rangepb.LatchAnswer)) {
	s.latches[0], s.latches[id] = done, done
	s.called("latching", "latch r%d@%d", id, epoch)
}

func (s *script) Unlatch(id uint64, _ *placementpb.TxnID) {
	i := slices.IndexFunc(s.x.parts, func(p participant) bool { return p.Range.RangeId == id })
	s.called(s.state, "unlatch r%d@%d", id, s.x.parts[i].Range.Epoch)
}

// unreadView is for an evaluation that reads nothing.
type unreadView struct{ mvcc.OpenView }

func (unreadView) Close() error { return nil }

func (s *script) View(int64, []rangepb.Piece) (mvcc.OpenView, error) { return unreadView{}, nil }

func (s *script) Abort(*placementpb.TxnID) { s.called(s.state, "abort") }

func (s *script) Commit(c *placementpb.TxnCommit, done func(*placementpb.TxnResult, error)) (withdraw func()) {
	s.decide = done
	s.called("committing", "commit owner=%d", c.Owner.Number)
	for _, p := range c.Participants {
		fmt.Fprintf(&s.out, "  r%d@%d term=%d session=%d", p.RangeId, p.Epoch, p.Term, p.Session)
		if len(p.Leases) > 0 {
			fmt.Fprintf(&s.out, " leases=%v", p.Leases)
		}
		if !p.Writes() {
			fmt.Fprintf(&s.out, " reads\n")
			continue
		}
		fmt.Fprint(&s.out, showEffects(p.Effects))
		for _, step := range p.Steps {
			fmt.Fprintf(&s.out, " step %d%s", step.Revision, showEffects(step.Effects))
		}
		fmt.Fprintln(&s.out)
	}
	return func() {}
}

func (s *script) ended(revision int64, err error) {
	switch again, isRetry := errors.AsType[retry](err); {
	case err == nil:
		s.called("ended", "end: committed at %d", revision)
	case isRetry:
		s.called("ended", "end: again (%v)", again.cause)
	case errors.Is(err, errNoEffect):
		s.called("ended", "end: nothing to do")
	case errors.Is(err, ErrUnknownFate):
		s.called("ended", "end: unknown (%v)", err)
	case !errors.Is(err, ErrCanceled):
		s.called("ended", "end: refused (%v)", err)
	}
}

func parseParts(t *testing.T, d *datadriven.TestData) []participant {
	var parts []participant
	for line := range strings.Lines(d.Input) {
		words := strings.Fields(line)
		id, epoch, ok := strings.Cut(words[0], "@")
		if !ok {
			epoch = "1"
		}
		p := participant{Range: &rangepb.RangeDescriptor{}}
		if _, err := fmt.Sscanf(id+" "+epoch, "r%d %d", &p.Range.RangeId, &p.Range.Epoch); err != nil {
			d.Fatalf(t, "%s: %v", line, err)
		}
		p.Range.Start, p.Range.End = parseSpan(words[1])
		p.Spans = []mvcc.Access{{Start: p.Range.Start, End: p.Range.End, Write: true}}
		switch {
		case len(words) == 3 && words[2] == "reads":
			p.Spans[0].Write = false
		case len(words) == 4 && words[2] == "touches":
			p.Spans[0].Start, p.Spans[0].End = parseSpan(words[3])
		case len(words) != 2:
			d.Fatalf(t, "%s: what does it do?", line)
		}
		parts = append(parts, p)
	}
	return parts
}

func parseSpan(text string) (start, end []byte) {
	a, b, _ := strings.Cut(strings.Trim(text, "[)"), ",")
	if b != "" {
		end = []byte(b)
	}
	return []byte(a), end
}

// parseSteps reads the effects of a step from each line; "nothing" is one without any.
func parseSteps(d *datadriven.TestData) (steps [][]mvcc.Effect) {
	for line := range strings.Lines(d.Input) {
		if strings.TrimSpace(line) == "nothing" {
			line = ""
		}
		steps = append(steps, parseEffects(line))
	}
	return steps
}

func parseEffects(line string) []mvcc.Effect {
	var effs []mvcc.Effect
	for i, arg := range strings.Fields(line) {
		e := mvcc.Effect{Sub: uint32(i), Version: 1}
		key, value, put := strings.Cut(arg, "=")
		if !put {
			effs = append(effs, mvcc.Effect{Sub: uint32(i), Key: []byte(strings.TrimSuffix(arg, "-")), Tombstone: true})
			continue
		}
		value, lease, _ := strings.Cut(value, "@")
		e.Key, e.Value = []byte(key), []byte(value)
		e.Lease, _ = strconv.ParseInt(lease, 10, 64)
		effs = append(effs, e)
	}
	return effs
}

func showEffects(data []byte) (s string) {
	if len(data) == 0 {
		return ""
	}
	effs, err := mvcc.DecodeEffects(data)
	if err != nil {
		return err.Error()
	}
	for _, e := range effs {
		s += fmt.Sprintf(" %d:%s", e.Sub, e.Key)
	}
	return s
}
