package leaders

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// follow carries out the plans for ten minutes, and calls each before every look.
func (f *fixture) follow(t *testing.T, each func(second int)) {
	t.Helper()
	all := plans{}
	for second := range 600 {
		each(second)
		moves, _ := f.look(all, time.Unix(int64(second), 0), f.loads)
		for _, m := range moves {
			if err := f.transfer(m.RangeID, m.To); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestPlansMoveLeadersOnlyToPreferredMembers(t *testing.T) {
	for _, tc := range []struct {
		name    string
		leaders []string
		link    uint32
		want    string
	}{
		{"gathered", []string{"1", "2"}, 0, "[12 0 0]"},
		{"spread by count", []string{"2", "3"}, 0, "[0 6 6]"},
		{"spread by load", []string{"1", "2"}, 100, "[6 6 0]"},
		{"spread by load without labels", nil, 100, "[4 4 4]"},
	} {
		f := newFixture(3)
		f.lead("", tc.leaders...)
		for id := range uint64(12) {
			f.addRange(id+1, "a", 2, 1, 2, 3)
		}
		f.follow(t, func(int) {
			for _, n := range f.loads {
				n.Utilization = &placementpb.Utilization{Link: tc.link}
			}
		})
		if got := f.counts(); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestStormInOnePoolLeavesTheOtherAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		flaps bool
		want  string
	}{"busy": {false, "[6 0 0 2 2 2]"}, "a member lags now and then": {true, "[6 0 0 6 0 0]"}} {
		f := newFixture(6)
		f.lead("", "1", "2", "3")
		f.lead("events", "4", "5", "6")
		for id := range uint64(6) {
			f.addRange(id+1, "a", 1+id%3, 1, 2, 3)
			f.addRange(id+7, "events", 4, 4, 5, 6)
		}
		f.follow(t, func(second int) {
			for id := uint64(4); id <= 6; id++ {
				f.loads[id].Utilization = &placementpb.Utilization{Link: 100}
			}
			f.loads[6].CatchingUp = tc.flaps && second%2 == 0
		})
		if got := f.counts(); got != tc.want || f.leader(0) != 1 {
			t.Errorf("%s: %s with the sequencer on %d, want %s", name, got, f.leader(0), tc.want)
		}
	}
}
