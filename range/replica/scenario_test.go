package replica_test

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// TestScenarios runs the stories of testdata/scenarios, in which the file plays the
// sequencer and the coordinators. Each is one of the scenarios of
// revisions.md section 5 in which a range takes part, or a rule of section 4.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := &scenario{t: t, net: &network{nodes: map[uint64]*node{}, queues: map[[2]uint64][]sentMessage{}}, cut: map[uint64]bool{}}
		defer func() {
			for _, n := range s.net.nodes {
				n.close()
			}
		}()
		datadriven.RunTest(t, path, s.run)
	})
}

type scenario struct {
	t     *testing.T
	net   *network
	trace bytes.Buffer
	links map[uint64]*scriptedLink
	cut   map[uint64]bool // nodes that no message reaches
	muted bool
	whole bool // see cluster
}

// run executes one command. Every command lets the stores work until they wait for a
// sync, the network or the sequencer, and prints what came out.
//
//	cluster nodes=N [idle=ticks] [silent=..] [wait=..] [max-queued=..] [max-bytes=..]  one range over all keys
//	                                 [whole]: registrations of active ranges only are shown as such
//	session e= session= [node=]      a session begins (end: session end)
//	put name= key= value= [epoch=] [range=] [node=] [lease=] [age-ms=]
//	del name= key= [end=]   cas name= key= old= new=
//	latch name= owner= spans=a-c:w,d:r [of=] [no-wait]    unlatch owner=    of: the owner's node
//	deposit owner= key= value= [term=] [session=]    deposits: settle, and list the stored ones
//	registered r0= [epoch=] [inactive]   the body has decided entries, one a line, as below
//	grant seq= count= first= | refuse seq= count= reason=
//	decided                          the body: txn owner= rev= meta= a=1 b=-   or
//	                                           deposited owner= rev= meta=   or
//	                                           split key= rev= meta= right= epoch=
//	unlatched owner= [of=]   deactivated [refused]   wake   nudge
//	          all of the sequencer (S): [range=] [term=] [e=] [session=] [node=]
//	sync [node=]   settle   tick [n=] [node=]   isolate node=   connect node=
//	gone node= is=   back node= is=  the node hears that another is gone, or there again
//	silent node= is=                 another node answers no pings of the node
//	stall [node=]   unstall [node=]  the disk stands still during syncs of another group
//	overload [link] [pressure=]      the link is full, or the engine is behind; without either, neither is
//	deliver | pass from= to=         all Raft messages that are under way | those of one link
//	elect node= [alone]              it campaigns; alone: and that is all for now
//	transfer [name=] [to=] [node=]   the leader on a node is to hand over to another
//	crash [node=]  read key= [rev=]   dump [rev=]   state   await name= rev= [epoch=] [range=]
func (s *scenario) run(t *testing.T, td *datadriven.TestData) string {
	s.trace.Reset()
	c := &step{scenario: s, TestData: td}
	c.rng, c.n = c.num("range", 1), s.net.nodes[c.num("node", 1)]
	if td.Cmd == "cluster" {
		s.whole = td.HasArg("whole")
		s.cluster(int(c.num("nodes", 1)), replica.Limits{
			IdleTicks: int(c.num("idle", 1000)), SilentTicks: int(c.num("silent", 1000)), WaitTicks: int(c.num("wait", 1000)),
			MaxQueued: int(c.num("max-queued", 0)), MaxQueuedBytes: int(c.num("max-bytes", 0)),
			RetryTicks: int(c.num("retry", 2)), TargetEntryBytes: int(c.num("entry-bytes", 0)),
		})
	} else if !c.do() {
		td.Fatalf(t, "no such command")
	}
	s.runAll()
	return s.trace.String()
}

func (s *scenario) say(format string, args ...any) {
	if !s.muted {
		fmt.Fprintf(&s.trace, format+"\n", args...)
	}
}

func errText(err error) string {
	if err == nil {
		return "ok"
	}
	return err.Error()
}

func (s *scenario) ids() (ids []uint64) {
	for id := range s.net.nodes {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

func loadedIDs(n *node) (ids []uint64) {
	for id := range n.loaded {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

func (s *scenario) listed(n *node) []string {
	ids, err := replica.List(n.db)
	if err != nil {
		s.t.Fatal(err)
	}
	var out []string
	for _, id := range ids {
		saved, err := replica.Load(n.db, id)
		if err != nil {
			s.t.Fatal(err)
		}
		out = append(out, fmt.Sprintf("r%d:{%q-%q} epoch=%d resolved=%d", id, saved.Descriptor.Start, saved.Descriptor.End, saved.Descriptor.Epoch, saved.Resolved))
	}
	return out
}

func (s *scenario) connected(from, to uint64) bool { return !s.cut[from] && !s.cut[to] }

func (s *scenario) runAll() (worked bool) {
	for again := true; again; worked = worked || again {
		again = false
		for _, id := range s.ids() {
			again = s.net.nodes[id].run() || again
		}
	}
	return worked
}

func (s *scenario) settle() {
	for again := true; again; {
		again = s.runAll()
		for _, id := range s.ids() {
			again = s.net.nodes[id].sync() || again
		}
		again = s.net.deliver(s.connected) || again
	}
}

func (s *scenario) cluster(nodes int, limits replica.Limits) {
	s.links = map[uint64]*scriptedLink{}
	var ids []uint64
	for id := uint64(1); id <= uint64(nodes); id++ {
		ids = append(ids, id)
	}
	for _, id := range ids {
		link := &scriptedLink{sent: func(m *placementpb.ToSequencer) { s.say("n%d -> S: %s", id, s.toText(m)) }}
		n := &node{tb: s.t, id: id, link: link, limits: limits, events: sink{s, id}, transport: networkEnd{s.net, id}, logger: warnings(&s.trace)}
		n.began = func(d *rangepb.RangeDescriptor) { s.say("n%d begins r%d:{%q-%q}", id, d.RangeId, d.Start, d.End) }
		s.links[id], s.net.nodes[id] = link, n
		n.open()
		n.bootstrap(descriptor(1, "", "", 1, ids...), 1)
		n.store.Load(1)
	}
}

func (s *scenario) writeDone(name string) replica.WriteDone {
	return func(res *mvcc.Result, r rangepb.WriteAnswer) {
		switch {
		case r.NoEffect && r.Err != nil:
			s.say("%s: no effect: %v", name, r.Err)
		case r.NoEffect:
			s.say("%s: no effect", name)
		case r.Err != nil:
			s.say("%s: %v (not applied: %v)", name, r.Err, replica.NotApplied(r.Err))
		default:
			res.Finish(r.Revision)
			s.say("%s: ok at %d", name, r.Revision)
		}
	}
}

// sink shows what became visible.
type sink struct {
	s    *scenario
	node uint64
}

func (k sink) Applied(c rangepb.FeedChunk, events []mvcc.Event) {
	var b strings.Builder
	for _, e := range events {
		if e.Delete {
			fmt.Fprintf(&b, " -%s@%d", e.Kv.Key, e.Revision)
			continue
		}
		fmt.Fprintf(&b, " %s=%s@%d", e.Kv.Key, e.Kv.Value, e.Revision)
	}
	k.s.say("n%d r%d resolved=%d%s", k.node, c.RangeID, c.UpTo, &b)
}

func owner(number uint64) *placementpb.TxnID {
	return &placementpb.TxnID{NodeId: 9, Session: 1, Number: number}
}

// spans parses a-c:w, or d:r for one key.
func spans(texts []string) (out []mvcc.Access) {
	for _, text := range texts {
		text, mode, _ := strings.Cut(text, ":")
		start, end, wide := strings.Cut(text, "-")
		a := mvcc.Access{Start: []byte(start), End: []byte(end), Write: mode == "w"}
		if !wide {
			a.End = append([]byte(start), 0)
		}
		out = append(out, a)
	}
	return out
}

// decided parses decided entries, one a line.
func (s *scenario) decided(input string, rng uint64) (out []*placementpb.Decided) {
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		args, order := map[string]string{}, []string(nil)
		for _, w := range words[1:] {
			k, v, _ := strings.Cut(w, "=")
			args[k] = v
			order = append(order, k)
		}
		number := func(key string) uint64 {
			v, err := strconv.ParseUint(args[key], 10, 64)
			if err != nil {
				s.t.Fatalf("%s: %s: %v", line, key, err)
			}
			return v
		}
		d := &placementpb.Decided{RangeId: rng, Revision: int64(number("rev")), MetaIndex: number("meta")}
		switch words[0] {
		case "txn":
			var effs []mvcc.Effect
			var steps []*placementpb.Step
			for _, k := range order {
				if slices.Contains([]string{"rev", "meta", "owner"}, k) {
					continue
				}
				value, at, several := strings.Cut(args[k], "@") // a=1@7: at a revision of its own
				if several {
					rev, err := strconv.ParseInt(at, 10, 64)
					if err != nil {
						s.t.Fatal(err)
					}
					e := mvcc.Effect{Key: []byte(k), Value: []byte(value), Version: 1}
					steps = append(steps, &placementpb.Step{Revision: rev, Effects: mvcc.AppendEffects(nil, []mvcc.Effect{e})})
					continue
				}
				e := mvcc.Effect{Key: []byte(k), Sub: uint32(len(effs)), Tombstone: args[k] == "-"}
				if !e.Tombstone {
					e.Value, e.Version = []byte(args[k]), 1
				}
				effs = append(effs, e)
			}
			t := &placementpb.DecidedTxn{Owner: owner(number("owner")), Steps: steps}
			if len(steps) == 0 {
				t.Effects = mvcc.AppendEffects(nil, effs)
			}
			d.Entry = &placementpb.Decided_Txn{Txn: t}
		case "deposited":
			of := owner(number("owner"))
			d.Entry = &placementpb.Decided_Txn{Txn: &placementpb.DecidedTxn{Owner: of, Effects: deposit.Reference{Owner: deposit.OwnerOf(of)}.Encode()}}
		case "split":
			left := s.descriptorOf(rng)
			right := descriptor(number("right"), args["key"], string(left.End), 1)
			for _, r := range left.Replicas {
				right.Replicas = append(right.Replicas, &rangepb.Replica{NodeId: r.NodeId, ReplicaId: r.ReplicaId})
			}
			left.End, left.Epoch = []byte(args["key"]), number("epoch")
			d.Entry = &placementpb.Decided_Split{Split: &placementpb.DecidedSplit{Key: []byte(args["key"]), Left: left, Right: right}}
		default:
			s.t.Fatalf("decided: %s", line)
		}
		out = append(out, d)
	}
	return out
}

// descriptorOf returns the descriptor of a range as the sequencer has it.
func (s *scenario) descriptorOf(rng uint64) *rangepb.RangeDescriptor {
	for _, id := range s.ids() {
		if d := s.net.nodes[id].readers.Descriptor(rng); d != nil {
			c := descriptor(d.RangeId, string(d.Start), string(d.End), d.Epoch)
			c.Replicas = d.Replicas
			return c
		}
	}
	s.t.Fatalf("no range %d", rng)
	return nil
}

// toText is a message to S on one line.
func (s *scenario) toText(m *placementpb.ToSequencer) string {
	text := ""
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_Register:
		text = fmt.Sprintf("register r%d epoch=%d T=%d", b.Register.RangeId, b.Register.Epoch, b.Register.Term)
		if s.whole && b.Register.OnlyActive {
			text += " if it is active"
		}
	case *placementpb.ToSequencer_Grant:
		text = fmt.Sprintf("grant r%d epoch=%d T=%d seq=%d count=%d", b.Grant.RangeId, b.Grant.Epoch, b.Grant.Term, b.Grant.Seq, b.Grant.Count)
		if len(b.Grant.Leases) > 0 {
			text += fmt.Sprintf(" leases=%v of writes %v", b.Grant.Leases, b.Grant.LeaseWrites)
		}
	case *placementpb.ToSequencer_TxnAbort:
		text = fmt.Sprintf("abort owner=%d for r%d", b.TxnAbort.Owner.Number, b.TxnAbort.RangeId)
	case *placementpb.ToSequencer_Report:
		text = fmt.Sprintf("report r%d meta=%d", b.Report.RangeId, b.Report.MetaIndex)
	case *placementpb.ToSequencer_Deactivate:
		text = fmt.Sprintf("deactivate r%d T=%d resolved=%d", b.Deactivate.RangeId, b.Deactivate.Term, b.Deactivate.Resolved)
	default:
		text = fmt.Sprintf("%T", b)
	}
	return fmt.Sprintf("%s (session %d)", text, m.Session)
}
