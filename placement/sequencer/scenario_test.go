package sequencer

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// TestScenarios plays the conversations of testdata/scenarios: one meta log, some
// sequencers on it, and nodes whose messages the scenario writes itself.
//
//	cluster boundaries=(c,m) nodes=(1,2) [step=N] [sole] [named]
//	lead s=1 term=2        applies the log to s and makes it lead
//	stepdown s=1
//	send s=1 n=1/1         the lines below are messages of node 1, session 1:
//	  subscribe | register r1 epoch=1 term=5 [only-active=1] | grant r1 ... | query r1@1 ...
//	commit s=1 [count=N]   commits proposals of s (default: until none is left)
//	lose s=1               what s proposed and did not commit never will be
//	confirm s=1 round=N
//	partners s=1 replicas=(2,3)   each is a majority together with s
//	cut s=1 | tick s=1 [count=N] | handover s=1 | resume s=1
//	ledger s=1             what S knows of every range
//
// Each prints what S wants done. A sequencer named sole confirms no rounds. The nodes of
// a cluster that is named are on record from the start, as n1 and so on.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		w := &world{}
		datadriven.RunTest(t, path, w.run)
	})
}

type world struct {
	t    *testing.T
	cfg  Config
	sole bool
	// log is the meta group's committed log, from index 1.
	log []logEntry
	ss  map[int]*voter
}

type logEntry struct {
	term uint64
	cmd  *placementpb.MetaCommand
}

// voter is one node's copy of the meta state with its S.
type voter struct {
	w       *world
	seq     *Sequencer
	state   *meta.State
	applied int
	pending []*placementpb.MetaCommand
}

func (w *world) voter(id int) *voter {
	if w.ss[id] == nil {
		w.ss[id] = &voter{w: w, seq: New(w.cfg), state: meta.New()}
		w.ss[id].seq.SetVoters(w.sole, nil)
	}
	return w.ss[id]
}

func (w *world) run(t *testing.T, d *datadriven.TestData) string {
	w.t = t
	var out strings.Builder
	if d.Cmd == "cluster" {
		w.cfg, w.sole = Config{minVersion: 1, MinBoundStep: 32}, false // The scenarios leave out the entry of the cluster version.
		var boundaries [][]byte
		var replicas []*rangepb.Replica
		var nodes []*placementpb.Node
		for _, a := range d.CmdArgs {
			switch a.Key {
			case "boundaries":
				for _, v := range a.Vals {
					boundaries = append(boundaries, []byte(v))
				}
			case "nodes":
				for i, v := range a.Vals {
					replicas = append(replicas, &rangepb.Replica{NodeId: number(v), ReplicaId: uint64(i + 1)})
				}
			case "step":
				w.cfg.MinBoundStep = int64(number(a.Vals[0]))
				w.cfg.MaxBoundStep = w.cfg.MinBoundStep
			case "aborted":
				w.cfg.MaxAborted = int(number(a.Vals[0]))
			case "held":
				w.cfg.MaxHeld = int(number(a.Vals[0]))
			case "late":
				w.cfg.Leases.LateTicks = -1 // none is
			case "checkpoint-after":
				w.cfg.Leases.NoteMillis = 1000 * int64(number(a.Vals[0]))
			case "sole":
				w.sole = true
			case "named":
				for _, r := range replicas {
					nodes = append(nodes, &placementpb.Node{NodeId: r.NodeId, Name: fmt.Sprintf("n%d", r.NodeId)})
				}
			}
		}
		if len(replicas) == 0 {
			replicas = []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}}
		}
		w.cfg.Bootstrap = meta.NewBootstrap(7, boundaries, replicas)
		w.cfg.Bootstrap.Nodes = nodes
		w.ss, w.log = map[int]*voter{}, nil
		return "ok\n"
	}
	id, count, term, round := 1, 1, uint64(0), uint64(0)
	d.MaybeScanArgs(t, "s", &id)
	v := w.voter(id)
	counted := d.HasArg("count")
	d.MaybeScanArgs(t, "count", &count)
	d.MaybeScanArgs(t, "term", &term)
	d.MaybeScanArgs(t, "round", &round)
	switch d.Cmd {
	case "lead":
		v.catchUp()
		v.seq.Lead(term, v.state)
	case "partners":
		var replicas []uint64
		for _, a := range d.CmdArgs {
			if a.Key == "replicas" {
				for _, r := range a.Vals {
					replicas = append(replicas, number(r))
				}
			}
		}
		v.seq.SetVoters(false, replicas)
	case "stepdown":
		v.seq.StepDown()
	case "send":
		var from string
		d.ScanArgs(t, "n", &from)
		for _, line := range strings.Split(strings.TrimSpace(d.Input), "\n") {
			v.seq.Receive(parseMessage(t, from, line))
		}
	case "commit":
		for i := 0; len(v.pending) > 0 && (!counted || i < count); i++ {
			v.commitOne()
			v.print(&out)
		}
		if out.Len() == 0 {
			return "nothing\n"
		}
		return out.String()
	case "lose":
		fmt.Fprintf(&out, "lost %d\n", len(v.pending))
		v.pending = nil
	case "confirm":
		v.seq.Confirmed(round)
	case "cut":
		v.seq.Cut()
	case "tick":
		for range count {
			v.seq.Tick()
			v.seq.TickLeases()
		}
	case "handover":
		v.seq.HandOver()
	case "dismiss":
		fmt.Fprintln(&out, "done:", v.seq.Dismiss())
	case "resume":
		v.seq.Resume()
	case "ledger":
		fmt.Fprintf(&out, "%s next=%d bound=%d\n", v.seq.phase, v.seq.bound.next, v.seq.bound.committed)
		v.seq.directory.all(func(x *ledger) { fmt.Fprintln(&out, x) })
		return out.String()
	default:
		t.Fatalf("%s: unknown command %s", d.Pos, d.Cmd)
	}
	v.print(&out)
	if out.Len() == 0 {
		return "nothing\n"
	}
	return out.String()
}

func (v *voter) catchUp() {
	for ; v.applied < len(v.w.log); v.applied++ {
		v.apply()
	}
}

func (v *voter) apply() {
	e := v.w.log[v.applied]
	index := uint64(v.applied + 1)
	ch, err := v.state.Apply(index, e.term, e.cmd)
	if err != nil {
		v.w.t.Fatal(err)
	}
	if !ch.Ignored {
		v.seq.Applied(index, e.cmd)
	}
}

func (v *voter) commitOne() {
	v.catchUp()
	// The log holds bytes.
	cmd, err := meta.DecodeCommand(meta.EncodeCommand(v.pending[0]))
	if err != nil {
		v.w.t.Fatal(err)
	}
	v.pending = v.pending[1:]
	v.w.log = append(v.w.log, logEntry{cmd.Epoch, cmd})
	v.catchUp()
}

// print says what S wants done, until it wants nothing.
func (v *voter) print(b *strings.Builder) {
	for {
		out := v.seq.Ready()
		for _, p := range out.Proposals {
			v.pending = append(v.pending, p)
			fmt.Fprintf(b, "propose %s\n", describeCommand(p))
		}
		if out.Round != 0 {
			fmt.Fprintf(b, "round %d\n", out.Round)
		}
		for _, m := range out.Messages {
			fmt.Fprintf(b, "n%d/%d e%d %s", m.NodeID, m.Message.Session, m.Message.Epoch, describeMessage(m.Message))
			if m.Message.CheckTerm {
				b.WriteString(" (check term)")
			}
			b.WriteByte('\n')
		}
		if out.Empty() {
			if out.CutsDue {
				fmt.Fprintln(b, "cuts due")
			}
			return
		}
	}
}

func number(s string) uint64 {
	n, err := strconv.ParseUint(strings.TrimLeft(s, "rn"), 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}

// ids reads "7,8".
func ids(s string) (all []int64) {
	for _, id := range strings.FieldsFunc(s, func(r rune) bool { return r == ',' }) {
		all = append(all, int64(number(id)))
	}
	return all
}

// parseMessage reads "grant r1 epoch=1 term=5 seq=1 count=2" and the like.
func parseMessage(t *testing.T, from, line string) *placementpb.ToSequencer {
	node, session, _ := strings.Cut(from, "/")
	m := &placementpb.ToSequencer{ClusterId: 7, NodeId: number(node), Session: number(session)}
	words := strings.Fields(line)
	get := func(key string) uint64 {
		for _, w := range words[1:] {
			if k, v, ok := strings.Cut(w, "="); ok && k == key {
				return number(v)
			}
		}
		if key == "epoch" || key == "count" {
			return 1
		}
		return 0
	}
	text := func(key string) string {
		for _, w := range words[1:] {
			if k, v, ok := strings.Cut(w, "="); ok && k == key {
				return v
			}
		}
		return ""
	}
	rangeID := func() uint64 {
		if len(words) > 1 && strings.HasPrefix(words[1], "r") && !strings.Contains(words[1], "=") {
			return number(strings.Split(words[1], "@")[0])
		}
		return 0
	}
	ownerOf := func(s string) *placementpb.TxnID { // n1/1#3
		n, rest, _ := strings.Cut(s, "/")
		sess, num, _ := strings.Cut(rest, "#")
		return &placementpb.TxnID{NodeId: number(n), Session: number(sess), Number: number(num)}
	}
	switch words[0] {
	case "subscribe": // subscribe [incarnation=LETTER] [replica=ID]
		m.Body = &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{
			MaxVersion: 1, StoredVersion: 1, RevokesLeases: true, Incarnation: []byte(strings.Repeat(text("incarnation"), meta.IncarnationBytes)), MetaReplica: get("replica")}}
	case "register":
		m.Body = &placementpb.ToSequencer_Register{Register: &placementpb.Register{
			RangeId: rangeID(), Epoch: get("epoch"), Term: get("term"), OnlyActive: get("only-active") != 0}}
	case "grant":
		g := &placementpb.GrantRequest{RangeId: rangeID(), Epoch: get("epoch"), Term: get("term"), Seq: get("seq"), Count: uint32(get("count")), Permit: get("permit")}
		if text("leases") != "" { // leases=0:7,2:9: write:lease
			for _, l := range strings.Split(text("leases"), ",") {
				write, lease, _ := strings.Cut(l, ":")
				g.LeaseWrites = append(g.LeaseWrites, uint32(number(write)))
				g.Leases = append(g.Leases, int64(number(lease)))
			}
		}
		if text("frees") != "" { // frees=0,2: writes that put nothing
			for _, w := range strings.Split(text("frees"), ",") {
				g.Frees = append(g.Frees, uint32(number(w)))
			}
		}
		m.Body = &placementpb.ToSequencer_Grant{Grant: g}
	case "query":
		q := &placementpb.Query{Id: get("id"), Permit: get("permit")}
		if l := get("lease"); l != 0 {
			q.Leases = []int64{int64(l)}
		}
		for _, w := range words[1:] {
			if id, epoch, ok := strings.Cut(w, "@"); ok {
				q.Ranges = append(q.Ranges, &placementpb.RangeEpoch{RangeId: number(id), Epoch: number(epoch)})
			}
		}
		m.Body = &placementpb.ToSequencer_Query{Query: q}
	case "txn": // txn owner=n1/1#1 r1@1:term=5:session=1:effects=x r2@...
		txn := &placementpb.TxnCommit{Owner: ownerOf(text("owner")), Permit: get("permit"), Frees: text("frees") != "", Revokes: ids(text("revokes"))}
		for _, w := range words[1:] {
			id, rest, ok := strings.Cut(w, "@")
			if !ok {
				continue
			}
			p := &placementpb.Participant{RangeId: number(id)}
			for i, f := range strings.Split(rest, ":") {
				k, v, _ := strings.Cut(f, "=")
				switch {
				case i == 0:
					p.Epoch = number(k)
				case k == "term":
					p.Term = number(v)
				case k == "session":
					p.Session = number(v)
				case k == "step": // step=2/x: at the second revision
					at, effects, _ := strings.Cut(v, "/")
					p.Steps = append(p.Steps, &placementpb.Step{Revision: int64(number(at)), Effects: []byte(effects)})
				case k == "effects":
					p.Effects = []byte(v)
				case k == "lease":
					p.Leases = append(p.Leases, int64(number(v)))
				}
			}
			txn.Participants = append(txn.Participants, p)
		}
		m.Body = &placementpb.ToSequencer_TxnCommit{TxnCommit: txn}
	case "lease-grant":
		m.Body = &placementpb.ToSequencer_LeaseGrant{LeaseGrant: &placementpb.LeaseGrant{Id: get("id"), Lease: int64(get("lease")), Ttl: int64(get("ttl"))}}
	case "keep-alive":
		m.Body = &placementpb.ToSequencer_LeaseKeepAlive{LeaseKeepAlive: &placementpb.LeaseKeepAlive{Id: get("id"), Lease: int64(get("lease"))}}
	case "lease":
		m.Body = &placementpb.ToSequencer_LeaseQuery{LeaseQuery: &placementpb.LeaseQuery{Id: get("id"), Lease: int64(get("lease"))}}
	case "leases":
		m.Body = &placementpb.ToSequencer_LeaseList{LeaseList: &placementpb.LeaseList{Id: get("id")}}
	case "lease-close":
		m.Body = &placementpb.ToSequencer_LeaseClose{LeaseClose: &placementpb.LeaseClose{
			Id: get("id"), Leases: ids(text("lease")), Owner: ownerOf(text("owner")), Expired: text("expired") != ""}}
	case "lease-open":
		m.Body = &placementpb.ToSequencer_LeaseOpen{LeaseOpen: &placementpb.LeaseOpen{Leases: ids(text("lease")), Owner: ownerOf(text("owner"))}}
	case "abort":
		m.Body = &placementpb.ToSequencer_TxnAbort{TxnAbort: &placementpb.TxnAbort{Owner: ownerOf(text("owner")), RangeId: rangeID()}}
	case "report":
		m.Body = &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: rangeID(), MetaIndex: get("index")}}
	case "deactivate":
		m.Body = &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{
			RangeId: rangeID(), Term: get("term"), Resolved: int64(get("resolved"))}}
	case "split":
		m.Body = &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{Id: get("id"), Key: []byte(text("key")), Permit: get("permit")}}
	case "compact":
		m.Body = &placementpb.ToSequencer_Compact{Compact: &placementpb.CompactRequest{Id: get("id"), Revision: int64(get("rev")), Permit: get("permit")}}
	case "auth": // auth id=1 [user=root] [CHANGE] (tests/support/authtext)
		rest := strings.Fields(line)[1:]
		for len(rest) > 0 && strings.Contains(rest[0], "=") {
			rest = rest[1:]
		}
		m.Body = &placementpb.ToSequencer_Auth{Auth: &placementpb.AuthRequest{
			Id: get("id"), User: text("user")}}
		if len(rest) > 0 {
			m.GetAuth().Change = authtext.MustParse(strings.Join(rest, " "))
		}
	case "alarm": // alarm id=1 list | alarm id=1 raise|disarm KIND MEMBER
		a := &placementpb.AlarmRequest{Id: get("id")}
		switch words[2] {
		case "raise":
			a.Action = placementpb.AlarmAction_ALARM_ACTION_RAISE
		case "disarm":
			a.Action = placementpb.AlarmAction_ALARM_ACTION_DISARM
		}
		if len(words) > 3 {
			a.Alarm = &placementpb.Alarm{Kind: int32(number(words[3])), MemberId: number(words[4])}
		}
		m.Body = &placementpb.ToSequencer_Alarm{Alarm: a}
	case "node": // node id=1 [of=ID name=NAME incarnation=LETTER]
		m.Body = &placementpb.ToSequencer_Node{Node: &placementpb.NodeRegister{Id: get("id")}}
		if len(words) > 2 {
			m.GetNode().Node = &placementpb.Node{NodeId: get("of"), Name: text("name"), ClientUrls: []string{text("name") + ":2379"},
				Incarnation: []byte(strings.Repeat(text("incarnation"), meta.IncarnationBytes))}
		}
	case "other-cluster":
		m.ClusterId = 8
		m.Body = &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{}}
	default:
		t.Fatalf("unknown message %q", line)
	}
	return m
}
