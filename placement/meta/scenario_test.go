package meta

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// TestScenarios applies commands to a state on an engine (testdata/scenarios).
//
//	new
//	apply [term=N]      each line a command; entries of term 3, from index 1
//	                    ("term" is the entry's, a command's epoch is 3):
//	  bootstrap c,h [nodes=1:a,2:b] | bound 50 | hand-over 30 | compact 5
//	  activate 1 2 | deactivate 2 mark=20 | reported 1 index=4
//	  grant-leases 7:60 8:2 | checkpoint-leases 7:30 | record-leases 7:1@1
//	  a change of authentication (tests/support/authtext)
//	  raise KIND MEMBER | disarm KIND MEMBER      (an alarm)
//	  register ID NAME LETTER     (a node; the letter is its incarnation)
//	  txn 9 1@1 2@1 [lease=7] [revokes=7] | split 1 key=c at=9 [id=3] [left=2] [right=2]
//	state               the state, which is also what its rows say
//	delete ROW | flip ROW | copy ROW to=ROW
//	load                what a start says
//
// apply prints the rows that each command sets (+) and deletes (-); a row is h,
// r/ID or d/ID/INDEX, and a, u/ID, o/ID (a role) or p/ROLE/ID (a permission), and
// w/KIND/MEMBER (an alarm), m/ID (a node).
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		var m *machine
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "new":
				m = newMachine(t)
				return "ok\n"
			case "apply":
				term := uint64(3)
				d.MaybeScanArgs(t, "term", &term)
				var out strings.Builder
				for _, line := range strings.Split(strings.TrimSpace(d.Input), "\n") {
					m.applyLine(t, &out, term, line)
				}
				return out.String()
			case "state":
				want := dump(m.state)
				loaded, err := Load(m.db)
				if err != nil {
					t.Fatalf("%s: %v", d.Pos, err)
				}
				if got := dump(loaded); got != want {
					t.Errorf("%s: the rows say\n%sthe state is\n%s", d.Pos, got, want)
				}
				return want
			case "load":
				s, err := Load(m.db)
				if err != nil {
					return err.Error() + "\n"
				}
				return dump(s)
			}
			key := parseRow(d.CmdArgs[0].Key)
			value, closer, err := m.db.Get(key)
			if err != nil {
				t.Fatalf("%s: %v", d.Pos, err)
			}
			value = slices.Clone(value)
			if err := closer.Close(); err != nil {
				t.Fatal(err)
			}
			switch d.Cmd {
			case "delete":
				err = m.db.Delete(key, pebble.NoSync)
			case "flip":
				value[len(value)/2] ^= 1
				err = m.db.Set(key, value, pebble.NoSync)
			case "copy":
				err = m.db.Set(parseRow(d.CmdArgs[1].Vals[0]), value, pebble.NoSync)
			default:
				t.Fatalf("%s: unknown command %s", d.Pos, d.Cmd)
			}
			if err != nil {
				t.Fatal(err)
			}
			return "ok\n"
		})
	})
}

func (m *machine) applyLine(t *testing.T, out *strings.Builder, term uint64, line string) {
	t.Helper()
	m.index++
	cmd := parseCommand(t, m.state, line)
	cmd.Epoch = 3
	cmd, err := DecodeCommand(EncodeCommand(cmd))
	if err != nil {
		t.Fatal(err)
	}
	before := dump(m.state)
	ch, err := m.state.Apply(m.index, term, cmd)
	switch {
	case err != nil:
		fmt.Fprintln(out, err)
	case ch.Ignored:
		fmt.Fprintf(out, "%d: ignored\n", m.index)
	}
	if (err != nil || ch.Ignored) && dump(m.state) != before {
		t.Errorf("%q changed the state to\n%s", line, dump(m.state))
	}
	b := m.db.NewBatch()
	if err := m.state.Stage(b, ch); err != nil {
		t.Fatal(err)
	}
	if !b.Empty() {
		fmt.Fprintf(out, "%d:%s\n", m.index, describeRows(t, b))
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		t.Fatal(err)
	}
}

func describeRows(t *testing.T, b *pebble.Batch) (s string) {
	t.Helper()
	for r := b.Reader(); ; {
		kind, key, _, ok, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			return s
		}
		sign := " +"
		if kind == pebble.InternalKeyKindDelete {
			sign = " -"
		}
		key = key[len(rowKey(headerRow))-1:]
		s += sign + string(key[:1])
		for ids := key[1:]; len(ids) > 0; ids = ids[8:] {
			s += fmt.Sprintf("/%d", binary.BigEndian.Uint64(ids))
		}
	}
}

func parseRow(s string) []byte {
	words := strings.Split(s, "/")
	var ids []uint64
	for _, w := range words[1:] {
		ids = append(ids, number(w))
	}
	return rowKey(words[0][0], ids...)
}

func number(s string) uint64 {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}

// lease parses 7:60.
func lease(s string) (id, seconds int64) {
	a, b, _ := strings.Cut(s, ":")
	return int64(number(a)), int64(number(b))
}

func parseCommand(t *testing.T, s *State, line string) *placementpb.MetaCommand {
	t.Helper()
	var plain []string
	named := map[string]string{}
	if change, ok := authtext.Parse(line); ok {
		return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Auth{Auth: change}}
	}
	words := strings.Fields(line)
	for _, w := range words[1:] {
		if k, v, ok := strings.Cut(w, "="); ok {
			named[k] = v
		} else {
			plain = append(plain, w)
		}
	}
	get := func(key string, otherwise uint64) uint64 {
		if v, ok := named[key]; ok {
			return number(v)
		}
		return otherwise
	}
	first := func() uint64 { return number(plain[0]) }
	switch words[0] {
	case "bootstrap":
		var boundaries []string
		if len(plain) > 0 {
			boundaries = strings.Split(plain[0], ",")
		}
		var nodes []*placementpb.Node
		for _, w := range strings.FieldsFunc(named["nodes"], func(r rune) bool { return r == ',' }) {
			id, name, _ := strings.Cut(w, ":")
			nodes = append(nodes, member(number(id), name))
		}
		return withNodes(bootstrap(boundaries...), nodes...)
	case "bound":
		return raise(int64(first()))
	case "hand-over":
		return handOver(int64(first()))
	case "grant-leases": // id:ttl
		g := &placementpb.GrantLeases{}
		for _, w := range plain {
			id, ttl := lease(w)
			g.Leases = append(g.Leases, &placementpb.MetaLease{Lease: id, Ttl: ttl})
		}
		return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_GrantLeases{GrantLeases: g}}
	case "checkpoint-leases": // id:remaining
		c := &placementpb.CheckpointLeases{}
		for _, w := range plain {
			id, left := lease(w)
			c.Leases = append(c.Leases, &placementpb.LeaseCheckpoint{Lease: id, Remaining: left})
		}
		return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_CheckpointLeases{CheckpointLeases: c}}
	case "record-leases": // id:range@epoch
		r := &placementpb.RecordLeases{}
		for _, w := range plain {
			id, on, _ := strings.Cut(w, ":")
			rng, epoch, _ := strings.Cut(on, "@")
			r.Pairs = append(r.Pairs, &placementpb.MetaLeasePair{Lease: int64(number(id)), RangeId: number(rng), Epoch: number(epoch)})
		}
		return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_RecordLeases{RecordLeases: r}}
	case "compact":
		return compact(int64(first()))
	case "activate":
		var ids []uint64
		for _, w := range plain {
			ids = append(ids, number(w))
		}
		return activate(ids...)
	case "deactivate":
		return deactivate(first(), int64(get("mark", 0)))
	case "raise", "disarm":
		return alarmCommand(int32(first()), number(plain[1]), words[0] == "disarm")
	case "register":
		return register(first(), plain[1], plain[2])
	case "reported":
		return reported(first(), get("index", 0))
	case "txn":
		cmd := transaction(int64(first()))
		for _, p := range plain[1:] {
			id, epoch, _ := strings.Cut(p, "@")
			part := &placementpb.Participant{RangeId: number(id), Epoch: number(epoch), Effects: []byte(p)}
			if l := get("lease", 0); l != 0 {
				part.Leases = []int64{int64(l)}
			}
			cmd.GetTransaction().Participants = append(cmd.GetTransaction().Participants, part)
		}
		cmd.GetTransaction().Revokes = ids(named["revokes"])
		return cmd
	case "split":
		of := s.Range(first())
		if of == nil {
			of = &Range{Desc: desc(first(), 1, "", "")}
		}
		left, right := proto.CloneOf(of.Desc), proto.CloneOf(of.Desc)
		left.End, right.Start = []byte(named["key"]), []byte(named["key"])
		left.Epoch, right.Epoch = get("left", of.Desc.Epoch+1), get("right", of.Desc.Epoch+1)
		right.RangeId = get("id", s.NextRangeID)
		return split(int64(get("at", 0)), left, right)
	}
	t.Fatalf("unknown command %q", line)
	return nil
}

// ids reads "7,8".
func ids(s string) (all []int64) {
	for _, id := range strings.FieldsFunc(s, func(r rune) bool { return r == ',' }) {
		all = append(all, int64(number(id)))
	}
	return all
}
