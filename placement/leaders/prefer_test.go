package leaders

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// returning runs a test while the fixture's node returns its strays. pass lets simulated time pass.
func (f *fixture) returning(t *testing.T, test func(t *testing.T, pass func(time.Duration))) {
	bubble.Test(t, func(t *testing.T) {
		g := background.NewGroup(background.System{})
		defer g.Stop()
		g.Go(f.returnStrays)
		test(t, func(d time.Duration) {
			<-time.After(d)
			synctest.Wait()
		})
	})
}

func TestStraysGoToPreferredVoters(t *testing.T) {
	for _, tc := range []struct {
		name      string
		edit      func(*fixture)
		want      string
		sequencer uint64
		silent    bool
	}{
		{"no rules", func(*fixture) {}, "[200 0 0 0]", 1, true},
		{"this node is preferred", func(f *fixture) { f.lead("", "1", "2") }, "[200 0 0 0]", 1, true},
		{"no voter is preferred", func(f *fixture) { f.lead("", "4") }, "[200 0 0 0]", 1, true},
		{"two are preferred", func(f *fixture) { f.lead("", "2", "3") }, "[0 100 100 0]", 2, false},
		{"a prefix", func(f *fixture) { f.lead("b", "3") }, "[100 0 100 0]", 1, false},
		{"one is down", func(f *fixture) { f.lead("", "2", "3"); delete(f.loads, 2) }, "[0 0 200 0]", 3, false},
		{"one is unfit, and one lags", func(f *fixture) {
			f.lead("", "2", "3")
			f.loads[2].Leaving, f.loads[3].CatchingUp = true, true
		}, "[200 0 0 0]", 1, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(4)
			for id := range uint64(200) {
				f.addRange(id+1, string(rune('a'+id/100)), 1, 1, 2, 3)
			}
			tc.edit(f)
			f.returning(t, func(t *testing.T, pass func(time.Duration)) {
				pass(2 * time.Second)
				if got := f.counts(); got != tc.want || f.leader(0) != tc.sequencer || (f.calls == 0) != tc.silent {
					t.Errorf("%s with the sequencer on %d after %d calls, want %s and %d", got, f.leader(0), f.calls, tc.want, tc.sequencer)
				}
			})
		})
	}
}

func TestStrayGoesToTheNextPreferredVoter(t *testing.T) {
	f := newFixture(3)
	f.lead("", "2", "3")
	f.refusing = 2
	f.returning(t, func(t *testing.T, pass func(time.Duration)) {
		if pass(4 * time.Second); f.leader(0) != 3 || f.transfers != 2 {
			t.Errorf("the sequencer is on %d after %d transfers", f.leader(0), f.transfers)
		}
	})
}

func TestStrayThatComesBackIsMovedEverMoreRarely(t *testing.T) {
	f := newFixture(3)
	f.lead("", "2")
	f.returning(t, func(t *testing.T, pass func(time.Duration)) {
		for range 240 {
			pass(time.Second)
			f.locked(func() { f.sequencer = 1 })
		}
		if f.transfers != 8 { // After 2, 4, 8, 16, 32, 64, 124 and 184 s.
			t.Errorf("%d transfers", f.transfers)
		}
		pass(3 * maxReturnPause)
		for range 2 {
			f.locked(func() { f.sequencer = 1 })
			if pass(3 * time.Second); f.leader(0) != 2 {
				t.Error("the pause has outlasted a quiet time")
			}
		}
	})
}
