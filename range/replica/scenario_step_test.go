package replica_test

import (
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// step is one command of a scenario, for a range on a node.
type step struct {
	*scenario
	*datadriven.TestData
	rng uint64
	n   *node
}

func (c *step) arg(key, missing string) string {
	if a, ok := c.Arg(key); ok && len(a.Vals) > 0 {
		return a.Vals[0]
	}
	return missing
}

func (c *step) num(key string, missing uint64) uint64 {
	v := c.arg(key, "")
	if v == "" {
		return missing
	}
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		c.Fatalf(c.t, "%s: %v", key, err)
	}
	return n
}

func (c *step) post(item any) { c.n.store.Post(c.rng, item) }

func (c *step) write(name string, req *mvcc.Request) {
	c.post(&replica.Write{Epoch: c.num("epoch", 1), Req: req, Done: c.writeDone(name)})
}

// owner is the transaction that the command speaks of.
func (c *step) owner() *placementpb.TxnID {
	of := owner(c.num("owner", 1))
	of.NodeId = c.num("of", of.NodeId)
	return of
}

// do executes the command. It reports whether there is such a one.
func (c *step) do() bool { return c.asClient() || c.asSequencer() || c.asWorld() || c.asReader() }

// asClient asks the range for something.
func (c *step) asClient() bool {
	switch c.Cmd {
	case "put":
		req := put(c.arg("key", ""), c.arg("value", ""))
		req.Put.Lease = int64(c.num("lease", 0))
		req.Stopwatch = time.Duration(c.num("age-ms", 0)) * time.Millisecond
		c.write(c.arg("name", "w"), req)
	case "puts":
		for _, kv := range strings.Fields(c.Input) {
			k, v, _ := strings.Cut(kv, "=")
			v, lease, _ := strings.Cut(v, "@") // key=value@lease
			req := put(k, v)
			if lease != "" {
				req.Put.Lease = int64(c.number(lease))
			}
			c.write(k, req)
		}
	case "del":
		c.write(c.arg("name", "w"), del(c.arg("key", ""), c.arg("end", "")))
	case "cas":
		c.write(c.arg("name", "w"), cas(c.arg("key", ""), c.arg("old", ""), c.arg("new", "")))
	case "latch":
		name := c.arg("name", "l")
		a, _ := c.Arg("spans")
		owner := c.owner()
		owner.NoWait, owner.Holds, owner.Age = c.HasArg("no-wait"), c.HasArg("holds"), int64(c.num("age", 0))
		c.post(&replica.Latch{Epoch: c.num("epoch", 1), Owner: owner, Spans: spans(a.Vals), Done: func(r rangepb.LatchAnswer) {
			if r.Err != nil {
				c.say("%s: %v", name, r.Err)
				return
			}
			c.say("%s: latched T=%d session=%d epoch=%d", name, r.Term, r.Session, r.Epoch)
		}})
	case "deposit":
		effect := mvcc.Effect{Key: []byte(c.arg("key", "")), Value: []byte(c.arg("value", "")), Version: 1}
		c.post(&deposit.Request{
			Owner: deposit.OwnerOf(c.owner()), Term: c.term(), Session: c.num("session", c.links[c.n.id].session),
			Effects: mvcc.AppendEffects(nil, []mvcc.Effect{effect}), Done: func(err error) { c.say("deposit: %v", errText(err)) },
		})
	case "unlatch":
		c.post(&replica.Unlatch{Owner: owner(c.num("owner", 1))})
	case "nudge":
		c.post(replica.Nudge{})
	case "transfer":
		name := c.arg("name", "transfer")
		c.post(&replica.Transfer{Node: c.num("to", 0), Done: func(err error) { c.say("%s: %v", name, errText(err)) }})
	default:
		return false
	}
	return true
}

func (c *step) number(text string) uint64 {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		c.Fatalf(c.t, "%v", err)
	}
	return n
}

// asSequencer says what the sequencer (S) would.
func (c *step) asSequencer() bool {
	switch c.Cmd {
	case "registered":
		r := &placementpb.Registered{RangeId: c.rng, Term: c.term(), R0: int64(c.num("r0", 0)), Epoch: c.num("epoch", 1),
			Decided: c.decided(c.Input, c.rng), Inactive: c.HasArg("inactive")}
		if c.HasArg("refused") {
			r.Refused, r.Reason = true, c.arg("refused", "a newer leader is known")
		}
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Registered{Registered: r}})
	case "grant", "refuse":
		g := &placementpb.Grant{RangeId: c.rng, Term: c.term(), Seq: c.num("seq", 1), Count: uint32(c.num("count", 1)), First: int64(c.num("first", 0))}
		if c.Cmd == "refuse" {
			g.Refused, g.Reason = true, refusal(c.arg("reason", "NOT_REGISTERED"))
		}
		for _, text := range strings.Fields(c.Input) { // 1:LEASE_NOT_FOUND
			write, reason, _ := strings.Cut(text, ":")
			g.Refusals = append(g.Refusals, &placementpb.WriteRefusal{Write: uint32(c.number(write)), Reason: refusal(reason)})
		}
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Grant{Grant: g}})
	case "decided":
		for _, d := range c.decided(c.Input, c.rng) {
			c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Decided{Decided: d}})
		}
	case "unlatched":
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Unlatch{Unlatch: &placementpb.Unlatch{RangeId: c.rng, Owner: c.owner()}}})
	case "deactivated":
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Deactivated{Deactivated: &placementpb.Deactivated{
			RangeId: c.rng, Term: c.term(), Refused: c.HasArg("refused")}}})
	case "poll":
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_ReplicaPoll{ReplicaPoll: &placementpb.ReplicaPoll{RangeId: c.rng}}})
	case "wake":
		c.hear(&placementpb.FromSequencer{Body: &placementpb.FromSequencer_Wake{Wake: &placementpb.Wake{RangeId: c.rng}}})
	default:
		return false
	}
	return true
}

func refusal(reason string) placementpb.RefusalReason {
	return placementpb.RefusalReason(placementpb.RefusalReason_value["REFUSAL_REASON_"+reason])
}

// hear has the range hear a message of S.
func (c *step) hear(m *placementpb.FromSequencer) {
	l := c.links[c.n.id]
	m.Epoch, m.Session = c.num("e", l.e), c.num("session", l.session)
	c.post(m)
}

// term is the one that S names.
func (c *step) term() uint64 {
	if r := c.n.loaded[c.rng]; r != nil {
		return c.num("term", r.Status().Raft.Term)
	}
	return c.num("term", 0)
}

// asWorld lets time pass, and has things happen to nodes and between them.
func (c *step) asWorld() bool {
	switch c.Cmd {
	case "session":
		l := c.links[c.n.id]
		if l.ok = !c.HasArg("end"); l.ok {
			l.e, l.session = c.num("e", l.e), c.num("session", l.session+1)
		}
		c.tellAll(replica.SessionChanged{})
	case "sync":
		c.runAll()
		if !c.n.sync() {
			c.say("nothing to sync")
		}
	case "settle":
		c.settle()
	case "tick":
		for range c.num("n", 1) {
			for _, id := range c.ids() {
				if !c.HasArg("node") || id == c.n.id {
					c.net.nodes[id].store.Tick()
				}
			}
			c.settle()
		}
	case "deliver":
		c.runAll()
		c.net.deliver(c.connected)
	case "pass":
		c.runAll()
		if !c.net.pass(c.num("from", 0), c.num("to", 0)) {
			c.say("nothing to pass")
		}
	case "elect":
		// As if the leader had handed over: no clock takes part.
		term := c.n.loaded[c.rng].Status().Raft.Term
		c.post(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(c.n.id%3 + 1), To: &c.n.id, Term: &term})
		if !c.HasArg("alone") {
			c.settle()
		}
	case "gone", "back":
		c.tellAll(replica.NodeGone{NodeID: c.num("is", 0), Back: c.Cmd == "back"})
	case "silent":
		c.n.unheard = c.num("is", 0)
	case "overload":
		c.n.linkFull, c.n.pressure = c.HasArg("link"), int(c.num("pressure", 0))
		c.n.store.Load(c.rng)
	case "stall":
		c.n.stall()
	case "unstall":
		c.n.stalled = false
		c.settle()
	case "isolate":
		c.cut[c.n.id] = true
	case "connect":
		delete(c.cut, c.n.id)
	case "crash":
		c.crash()
	case "load":
		c.n.store.Load(c.rng)
	default:
		return false
	}
	return true
}

// tellAll tells something to all replicas in the node's memory.
func (c *step) tellAll(item any) {
	for _, id := range loadedIDs(c.n) {
		c.n.store.Post(id, item)
	}
}

func (c *step) crash() {
	c.runAll()
	c.muted = true // what the dying process still does is not seen
	c.n.crash(vfs.CrashCloneCfg{})
	c.muted = false
	c.links[c.n.id].ok = false
	c.say("n%d has %v", c.n.id, c.listed(c.n))
}

// asReader reads, and looks at the node.
func (c *step) asReader() bool {
	switch c.Cmd {
	case "await":
		name := c.arg("name", "a")
		c.n.readers.Await(c.rng, c.num("epoch", 1), int64(c.num("rev", 0)), func(err error) { c.say("%s: %v", name, errText(err)) })
	case "view":
		err := c.n.readers.Check(rangepb.Piece{RangeID: c.rng, Epoch: c.num("epoch", 1), Start: []byte(c.arg("start", "")), End: []byte(c.arg("end", "")),
			Resolve: int64(c.num("resolve", 0))})
		c.say("%v", errText(err))
	case "read":
		c.runAll()
		c.say("%s", c.n.get(c.arg("key", ""), int64(c.num("rev", uint64(newest)))))
	case "dump":
		c.runAll()
		c.trace.WriteString(c.n.dump(int64(c.num("rev", uint64(newest)))))
	case "deposits":
		c.settle()
		for _, id := range c.ids() {
			set, err := deposit.Load(c.net.nodes[id].db, c.rng)
			c.say("n%d has %v: %v", id, set.Owners(), errText(err))
		}
	case "state":
		c.runAll()
		for _, id := range loadedIDs(c.n) {
			st := c.n.loaded[id].Status()
			c.say("%s queued=%d latches=%d last-index=%d", c.n.loaded[id], st.Queued, st.Latches, st.Raft.LastIndex)
		}
		if len(c.n.loaded) == 0 {
			c.say("nothing is loaded")
		}
	default:
		return false
	}
	return true
}
