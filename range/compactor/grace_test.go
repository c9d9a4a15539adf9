package compactor

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

func stepToRest(t *testing.T, c *tested) {
	t.Helper()
	for more := true; more; {
		var err error
		if more, err = c.Step(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGracePeriodsDoNotStarveCompactions(t *testing.T) {
	s := &fakeStore{}
	c := newUniform(s, func() int64 { return 100 }, Config{GraceTicks: 3})
	for rev := int64(1); rev <= 10; rev++ {
		c.BeginGrace()
		c.Request(rev)
		stepToRest(t, c)
		c.Tick()
	}
	if want := []int64{1, 4, 7}; !slices.Equal(s.forgets, want) {
		t.Errorf("forgot %v, want %v", s.forgets, want)
	}
}

func TestWhatEndsAGracePeriod(t *testing.T) {
	for name, end := range map[string]func(*tested){
		"time":                  (*tested).Tick,
		"a physical compaction": func(c *tested) { c.Await(mvcc.UniformThresholds(10), func(error) {}) },
		"lack of room":          func(c *tested) { c.cfg.Hurry = func() bool { return true } },
	} {
		t.Run(name, func(t *testing.T) {
			s, complete := &fakeStore{}, int64(10)
			c := newUniform(s, func() int64 { return complete }, Config{GraceTicks: 1})
			expect := func(when string, want int64) {
				t.Helper()
				if stepToRest(t, c); s.forgotten != want {
					t.Fatalf("%s: forgotten %d, want %d", when, s.forgotten, want)
				}
			}
			c.BeginGrace()
			c.Request(10)
			expect("within the period", 0)
			end(c)
			complete = 9 // a snapshot has brought a deletion that is not written out
			expect("while events are missing", 0)
			complete = 10
			expect("after the period", 10)
		})
	}
}
