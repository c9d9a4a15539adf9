package meta

import (
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func (m *machine) mergeCommand(left, right uint64) *placementpb.MetaCommand {
	x, y := m.state.Range(left).Desc, m.state.Range(right).Desc
	return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Merge{Merge: &placementpb.Merge{
		Merged: placementpb.MergedDescriptor(x, y), Right: y, RightMark: 5, Revision: 9}}}
}

func (m *machine) pairCommand(lease int64, id uint64) *placementpb.MetaCommand {
	return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_RecordLeases{RecordLeases: &placementpb.RecordLeases{
		Pairs: []*placementpb.MetaLeasePair{{Lease: lease, RangeId: id, Epoch: m.state.Range(id).Desc.Epoch}}}}}
}

// wantSpans reloads the state from its rows, and checks the spans that a lease's pairs stand for.
func (m *machine) wantSpans(lease int64, want ...string) {
	m.t.Helper()
	var err error
	if m.state, err = Load(m.db); err != nil {
		m.t.Fatal(err)
	}
	var got []string
	for _, p := range m.state.Lease(lease).Pairs {
		r := m.state.Range(p.RangeID)
		if r == nil {
			r = m.state.former[p.RangeID]
		}
		span := SpanAt(r.Desc, r.Ends, p.Epoch)
		got = append(got, string(span.Start)+"-"+string(span.End))
	}
	if !slices.Equal(got, want) {
		m.t.Errorf("lease %d covers %q, want %q", lease, got, want)
	}
}

func newMergeMachine(t *testing.T) *machine {
	m := newMachine(t)
	m.must(bootstrap("g", "t"), setVersion(2, make([]byte, placementpb.TokenSecretBytes)), raise(100), activate(1, 2))
	return m
}

func TestMergeKeepsTheSpansOfLeasePairs(t *testing.T) {
	m := newMergeMachine(t)
	m.must(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_GrantLeases{GrantLeases: &placementpb.GrantLeases{
		Leases: []*placementpb.MetaLease{{Lease: 1, Ttl: 9}, {Lease: 2, Ttl: 9}}}}})
	m.must(m.pairCommand(1, 1), m.pairCommand(2, 2))
	m.must(split(5, desc(2, 2, "g", "m"), desc(4, 2, "m", "t"))) // left unreported
	m.must(m.mergeCommand(1, 2))
	m.wantSpans(1, "-g")
	m.wantSpans(2, "g-t")
	if x := m.state.Range(1); m.state.Range(2) != nil || x.Desc.Epoch != 3 || len(x.Decided) != 1 || x.Decided[0].GetMerge() == nil {
		t.Fatalf("after the merge: %+v", x)
	}

	m.must(m.pairCommand(1, 1))
	m.wantSpans(1, "-m")
	m.must(split(9, desc(1, 4, "", "c"), desc(5, 4, "c", "m")))
	m.must(m.pairCommand(1, 1))
	m.wantSpans(1, "-m")

	m.must(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Transaction{Transaction: &placementpb.Transaction{Revokes: []int64{2}}}})
	m.wantSpans(1, "-m") // which fails to load if a row of range 2 is left
	if former := m.state.FormerRanges(); len(former) > 0 {
		t.Errorf("no pair names %v", former[0].Desc)
	}
}

func TestMergeThatDoesNotFitIsInvalid(t *testing.T) {
	for name, command := range map[string]func(*machine) *placementpb.MetaCommand{
		"not neighbours": func(m *machine) *placementpb.MetaCommand { return m.mergeCommand(1, 3) },
		"inactive left": func(m *machine) *placementpb.MetaCommand {
			m.must(deactivate(1, 1))
			return m.mergeCommand(1, 2)
		},
		"right was split": func(m *machine) *placementpb.MetaCommand {
			defer m.must(split(5, desc(2, 2, "g", "m"), desc(4, 2, "m", "t")))
			return m.mergeCommand(1, 2)
		},
		"over the bound": func(m *machine) *placementpb.MetaCommand {
			m.must(handOver(8))
			return m.mergeCommand(1, 2)
		},
		"empty": func(*machine) *placementpb.MetaCommand {
			return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Merge{Merge: &placementpb.Merge{}}}
		},
	} {
		m := newMergeMachine(t)
		cmd := command(m)
		before := dump(m.state)
		if err := m.apply(cmd); !errors.Is(err, ErrInvalidCommand) || dump(m.state) != before {
			t.Errorf("%s: %v, and the state is\n%s", name, err, dump(m.state))
		}
	}
}

func TestPinnedBoundaryIsStoredAndStaysWithItsKey(t *testing.T) {
	pin := func(id uint64) *placementpb.MetaCommand {
		return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_PinBoundary{PinBoundary: &placementpb.PinBoundary{RangeId: id}}}
	}
	m := newMergeMachine(t)
	m.must(pin(2), pin(3), split(5, desc(2, 2, "g", "m"), desc(4, 2, "m", "t")), activate(4))
	m.must(m.mergeCommand(4, 3))
	loaded, err := Load(m.db)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range loaded.Ranges() {
		if r.StartPinned != (string(r.Desc.Start) == "g") {
			t.Errorf("the start %q: pinned=%t", r.Desc.Start, r.StartPinned)
		}
	}
	if _, err := loaded.Apply(99, 0, pin(3)); err == nil {
		t.Error("a range that was merged away is pinned")
	}
}
