package router

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// TestScenarios routes requests over a world in which one thing after the other
// happens, as the text says (testdata/scenarios).
//
//	new [KEY ...] [silent]   ranges 1, 2, ... cut at the keys; silent: the first cut
//	                         has not come
//	cut                      it comes
//	put NAME KEY=VALUE | del NAME KEY [END] | both NAME KEY KEY   requests; both is a
//	get NAME KEY [END] [rev=N] [serializable]                     put of two keys
//	split NAME KEY | compact NAME N
//	leave NAME               its client leaves
//	fail CALL KIND [r=ID]    the next such call (of the range) is answered with
//	                         an error: write and latch with one of a range; query with lost, stale or
//	                         not-serving; commit with refused, lost-there (S never sees
//	                         it) or lost-back (S has decided it)
//	split-at KEY             the sequencer (S) splits a range for somebody else
//	sequencer silent | speaks
//	do EVENT                 the oldest event of that name happens
//	settle                   all do, the oldest first, and those that follow
//	time D                   passes, with what was to happen then
//	events                   those that have still to happen
//	directory                as the router knows it
//
// Printed is what the router says (>), in order, and the answers. A range is written
// as r1@2, with its epoch, an owner of latches as #1.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		p := &play{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string { return p.run(t, d) })
	})
}

// play is one scenario.
type play struct {
	*world
	out    strings.Builder
	cancel map[string]func()
	fails  []failure
}

// failure is what becomes of the next call of a kind.
type failure struct {
	call, kind string
	id         uint64 // 0: of any range
}

func (p *play) note(format string, args ...any) { fmt.Fprintf(&p.out, format+"\n", args...) }

// failing returns what the call is to fail with, once.
func (p *play) failing(call string, id uint64) (f failure, ok bool) {
	i := slices.IndexFunc(p.fails, func(f failure) bool { return f.call == call && (f.id == 0 || f.id == id) })
	if i < 0 {
		return f, false
	}
	f = p.fails[i]
	p.fails = slices.Delete(p.fails, i, i+1)
	return f, true
}

func (p *play) open(t *testing.T, d *datadriven.TestData) {
	var boundaries []string
	silent := false
	for _, a := range d.CmdArgs {
		if a.Key == "silent" {
			silent = true
		} else {
			boundaries = append(boundaries, a.Key)
		}
	}
	*p = play{world: newWorld(t, 1, boundaries...), cancel: make(map[string]func())}
	p.router = newRouter(Config{
		Ranges: toldRanges{fakeRanges{p.world}, p}, Sequencer: toldSequencer{fakeSequencer{p.world}, p},
		ElectionTimeout: outageTicks * time.Hour, // no scenario lasts until an outage
		Frontier:        fakeFrontier{p.world}, After: func(d time.Duration, f func()) func() {
			if d == time.Hour {
				return func() {}
			}
			if d != splitPatience {
				p.note("> waits %v", d)
			}
			return p.after(d, f)
		},
	})
	if !silent {
		p.sendCut()
	}
}

func (p *play) run(t *testing.T, d *datadriven.TestData) string {
	if d.Cmd == "new" {
		p.open(t, d)
		return "ok\n"
	}
	p.t = t
	p.out.Reset()
	arg := func(i int) string {
		if i >= len(d.CmdArgs) {
			return ""
		}
		return d.CmdArgs[i].Key
	}
	switch d.Cmd {
	case "cut":
		p.sendCut()
	case "put", "del", "both", "get":
		p.request(t, d, arg)
	case "split":
		name := arg(0)
		p.cancel[name] = p.router.startSplit(0, []byte(arg(1)), func(res *placementpb.SplitResult, err error) {
			switch {
			case err != nil:
				p.note("%s: %v", name, err)
			case res.Refused:
				p.note("%s: refused: %v", name, res.Reason)
			default:
				p.note("%s: %s and %s", name, short(res.Left), short(res.Right))
			}
		})
	case "compact":
		name := arg(0)
		rev, err := strconv.ParseInt(arg(1), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		p.cancel[name] = p.router.StartCompact(&placementpb.CompactRequest{Revision: rev}, func(err error) {
			p.note("%s: compacted, %v", name, err)
		})
	case "leave":
		p.cancel[arg(0)]()
	case "fail":
		f := failure{call: arg(0), kind: arg(1)}
		d.MaybeScanArgs(t, "r", &f.id)
		p.fails = append(p.fails, f)
	case "split-at":
		p.splitNow(arg(0))
	case "sequencer":
		p.silent = arg(0) == "silent"
	case "do":
		name := make([]string, len(d.CmdArgs))
		for i := range name {
			name[i] = arg(i)
		}
		p.happen(t, strings.Join(name, " "))
	case "settle":
		for len(p.events) > 0 {
			p.happen(t, p.events[0].name)
		}
	case "time":
		passes, err := time.ParseDuration(arg(0))
		if err != nil {
			t.Fatal(err)
		}
		p.pass(passes)
	case "events":
		for _, e := range p.events {
			p.note("%s", e.name)
		}
	case "directory":
		for _, r := range p.router.Directory().All() {
			p.note("%s", short(r))
		}
	default:
		t.Fatalf("%s: unknown command %s", d.Pos, d.Cmd)
	}
	if len(p.fails) > 0 && d.Cmd == "settle" {
		p.note("did not come: %v", p.fails)
	}
	if p.out.Len() == 0 {
		return "nothing\n"
	}
	return p.out.String()
}

// happen lets the oldest event of a name happen.
func (p *play) happen(t *testing.T, name string) {
	i := slices.IndexFunc(p.events, func(e event) bool { return e.name == name })
	if i < 0 {
		t.Fatalf("no event %q", name)
	}
	f := p.events[i].f
	p.events = slices.Delete(p.events, i, i+1)
	f()
}

// pass lets time pass, and the timers that end until then.
func (p *play) pass(d time.Duration) {
	end := p.now + d
	for {
		due := slices.DeleteFunc(slices.Clone(p.timers), func(tm *timer) bool { return tm.dead || tm.at > end })
		if len(due) == 0 {
			break
		}
		next := slices.MinFunc(due, func(a, b *timer) int { return int(a.at-b.at)*1000 + a.seq - b.seq })
		next.dead = true
		p.now = next.at
		next.f()
	}
	p.now = end
}

func (p *play) request(t *testing.T, d *datadriven.TestData, arg func(int) string) {
	name, key, end := arg(0), arg(1), arg(2)
	if end == "rev" || end == "serializable" {
		end = ""
	}
	req := &mvcc.Request{}
	switch d.Cmd {
	case "put":
		req = put(key, d.CmdArgs[1].Vals[0])
	case "del":
		req.DeleteRange = &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
	case "both":
		req = putBoth(key, end)
	case "get":
		req = get(key, end)
		d.MaybeScanArgs(t, "rev", &req.Range.Revision)
		req.Range.Serializable = d.HasArg("serializable")
	}
	p.cancel[name] = p.router.Start(req, p.exec, func(res *mvcc.Result, err error) {
		switch {
		case err != nil:
			p.note("%s: %v", name, err)
		case res.Range != nil:
			var kvs string
			for _, kv := range res.Range.Kvs {
				kvs += fmt.Sprintf(" %s=%s", kv.Key, kv.Value)
			}
			p.note("%s: at %d:%s", name, res.Range.Header.Revision, kvs)
		case res.DeleteRange != nil:
			p.note("%s: at %d, %d deleted", name, res.DeleteRange.Header.Revision, res.DeleteRange.Deleted)
		case res.Put != nil:
			p.note("%s: at %d", name, res.Put.Header.Revision)
		default:
			p.note("%s: at %d", name, res.Txn.Header.Revision)
		}
	})
}

func short(d *rangepb.RangeDescriptor) string {
	return fmt.Sprintf("r%d@%d%s", d.RangeId, d.Epoch, interval(d.Start, d.End))
}

func interval(start, end []byte) string {
	if len(end) == 0 {
		return fmt.Sprintf("[%s,)", start)
	}
	return fmt.Sprintf("[%s,%s)", start, strings.ReplaceAll(string(end), "\x00", "+"))
}

// toldRanges are ranges that write down what they are asked.
type toldRanges struct {
	fakeRanges
	p *play
}

// err is the error of a range.
func (w toldRanges) err(f failure, id uint64) error {
	kind := map[string]rangepb.ErrorKind{
		"stale": rangepb.Stale, "not-leader": rangepb.NotLeader, "dropped": rangepb.Dropped, "busy": rangepb.Busy,
		"unknown": rangepb.Unknown, "no-space": rangepb.NoSpace, "corrupt": rangepb.Corrupt, "unresolved": rangepb.Unresolved,
	}[f.kind]
	if kind == 0 {
		w.p.t.Fatalf("unknown kind %q", f.kind)
	}
	return &rangepb.Error{Kind: kind, RangeID: id}
}

func (w toldRanges) Write(id, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	w.p.note("> write r%d@%d", id, epoch)
	if f, ok := w.p.failing("write", id); ok {
		done(nil, rangepb.WriteAnswer{Err: w.err(f, id)})
		return func() {}
	}
	return w.fakeRanges.Write(id, epoch, req, done)
}

func (w toldRanges) Latch(id, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	text := ""
	for _, s := range spans {
		text += " " + interval(s.Start, s.End)
	}
	w.p.note("> latch r%d@%d #%d%s", id, epoch, owner.Number, text)
	if f, ok := w.p.failing("latch", id); ok {
		done(rangepb.LatchAnswer{Err: w.err(f, id)})
		return
	}
	w.fakeRanges.Latch(id, epoch, owner, spans, done)
}

func (w toldRanges) Unlatch(id uint64, owner *placementpb.TxnID) {
	w.p.note("> unlatch r%d #%d", id, owner.Number)
	w.fakeRanges.Unlatch(id, owner)
}

func (w toldRanges) Await(id, epoch uint64, rev int64, done func(error)) {
	w.p.note("> await r%d@%d to %d", id, epoch, rev)
	w.fakeRanges.Await(id, epoch, rev, done)
}

func (w toldRanges) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	text := "now"
	if rev != Newest {
		text = "at " + strconv.FormatInt(rev, 10)
	}
	for _, p := range pieces {
		text += fmt.Sprintf(" r%d@%d%s resolved %d", p.RangeID, p.Epoch, interval(p.Start, p.End), p.Resolve)
	}
	v, err := w.fakeRanges.View(rev, pieces)
	if err != nil {
		text += ": " + err.Error()
	}
	w.p.note("> view %s", text)
	return v, err
}

func (w toldRanges) Nudge(id uint64) {
	w.p.note("> nudge r%d", id)
	w.fakeRanges.Nudge(id)
}

// toldSequencer is a sequencer that writes down what it is asked.
type toldSequencer struct {
	fakeSequencer
	p *play
}

func (w toldSequencer) Query(permit uint64, ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
	text := ""
	for _, r := range ranges {
		text += fmt.Sprintf(" r%d@%d", r.RangeId, r.Epoch)
	}
	w.p.note("> query%s", text)
	switch f, _ := w.p.failing("query", 0); f.kind {
	case "lost":
		done(nil, errSession)
	case "stale":
		done(&placementpb.QueryAnswer{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH}, nil)
	case "not-serving":
		done(&placementpb.QueryAnswer{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING}, nil)
	default:
		w.fakeSequencer.Query(permit, ranges, done)
	}
	return func() {}
}

func (w toldSequencer) Commit(txn *placementpb.TxnCommit, done func(*placementpb.TxnResult, error)) func() {
	text := ""
	for _, p := range txn.Participants {
		text += fmt.Sprintf(" r%d@%d", p.RangeId, p.Epoch)
	}
	w.p.note("> commit #%d%s", txn.Owner.Number, text)
	forget := func() {
		w.p.aborted[txn.Owner.Number] = true
		for _, p := range txn.Participants {
			w.p.unlatch(p.RangeId, txn.Owner.Number)
		}
	}
	switch f, _ := w.p.failing("commit", 0); f.kind {
	case "refused":
		forget()
		done(&placementpb.TxnResult{Owner: txn.Owner, Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_ABORTED}, nil)
	case "lost-there":
		forget()
		done(nil, errSession)
	case "lost-back":
		w.fakeSequencer.Commit(txn, func(*placementpb.TxnResult, error) { done(nil, errSession) })
	default:
		w.fakeSequencer.Commit(txn, done)
	}
	return func() {}
}

func (w toldSequencer) Abort(owner *placementpb.TxnID) {
	w.p.note("> abort #%d", owner.Number)
	w.fakeSequencer.Abort(owner)
}

func (w toldSequencer) Split(permit uint64, key []byte, done func(*placementpb.SplitResult, error)) func() {
	w.p.note("> split at %s", key)
	w.fakeSequencer.Split(permit, key, done)
	return func() {}
}

func (w toldSequencer) Compact(r *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) func() {
	rev := r.Revision
	w.p.note("> compact at %d", rev)
	w.fakeSequencer.Compact(r, done)
	return func() {}
}
