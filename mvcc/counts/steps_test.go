package counts

import (
	"math/rand/v2"
	"testing"
)

// stepsTest is an index of one run, beside a model.
type stepsTest struct {
	*testing.T
	x   *Index
	m   *model
	rev int64
}

func newStepsTest(t *testing.T, keys int) *stepsTest {
	s := &stepsTest{T: t, x: New(Options{}), m: newModel()}
	for i := range keys {
		s.change(2*i, +1)
	}
	return s
}

func (s *stepsTest) change(i int, delta int) {
	s.rev++
	apply(s, s.x, nil, s.rev, Change{Key: key(i), Delta: delta})
	s.m.add(string(key(i)), s.rev, int64(delta))
}

// count compares the keys from the i-th on at a revision, and returns how many the index
// looked at.
func (s *stepsTest) count(i int, rev int64) (looked int64) {
	s.Helper()
	s.m.looks = nil
	got := mustCount(s, s.x, key(i), nil, rev, s.m)
	for _, l := range s.m.looks {
		looked += s.m.count(l.start, l.end, rev)
	}
	if want := s.m.count(key(i), nil, rev); got != want {
		s.Fatalf("%d keys from %d on at %d, want %d", got, i, rev, want)
	}
	return looked
}

func TestTheKeysOfARunAreLookedAtOnce(t *testing.T) {
	s := newStepsTest(t, 1000)
	most := 4 * s.x.stepKeys()
	if n := s.count(1001, s.rev); n != 499 {
		t.Errorf("the first count looked at %d keys", n)
	}
	if n := s.count(1, s.rev); n > 500+most {
		t.Errorf("the second count looked at %d keys", n)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for range 1000 {
		if n := s.count(rng.IntN(2000), s.rev); n > most {
			t.Fatalf("a later count looked at %d keys", n)
		}
	}
	// Changes are followed; a revision before them looks at the steps that changed.
	before := s.rev
	s.change(1501, +1)
	s.change(1500, -1)
	for i := range 2000 {
		if n := s.count(i, s.rev); n > most {
			t.Fatalf("after a change a count looked at %d keys", n)
		}
		if n := s.count(i, before); n > 2*most {
			t.Fatalf("a count at the revision before looked at %d keys", n)
		}
	}
}

// Steps that grow are cut by the next look.
func TestStepsThatGrowAreCut(t *testing.T) {
	s := newStepsTest(t, 500)
	s.count(1, s.rev)
	for i := range 400 {
		s.change(2*i+1, +1)
	}
	for i := range 1000 {
		s.count(i, s.rev)
	}
	for i := range 1000 {
		if n := s.count(i, s.rev); n > 4*s.x.stepKeys() {
			t.Fatalf("from %d on a count looked at %d keys", i, n)
		}
	}
}

// What changes a run without a word about keys leaves no steps that say otherwise.
func TestStepsAfterWhatNamesNoKeys(t *testing.T) {
	for name, change := range map[string]func(s *stepsTest){
		"a span dies": func(s *stepsTest) {
			s.rev++
			rev := s.rev
			apply(s, s.x, nil, rev, Change{Key: key(100), End: key(300), Live: func(start, end []byte) (int64, error) {
				return s.m.count(start, end, rev-1), nil
			}})
			for i := 100; i < 300; i += 2 {
				s.m.add(string(key(i)), rev, -1)
			}
		},
		"runs become one": func(s *stepsTest) {
			if err := s.x.EnsureBoundary(key(400), s.m); err != nil {
				s.Fatal(err)
			}
			s.x.Forget(s.rev)
			s.count(1, s.rev)
			s.count(401, s.rev)
			s.x.ReleaseBoundary(key(400))
			s.rev++ // nothing is left to fold
			s.x.Forget(s.rev)
			if n := s.x.Runs(); n != 1 {
				s.Fatalf("%d runs", n)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepsTest(t, 400)
			s.count(1, s.rev)
			change(s)
			for i := range 800 {
				s.count(i, s.rev)
			}
		})
	}
}

func TestAShortenedRunCountsOnlyItsOwnKeys(t *testing.T) {
	for name, boundary := range map[string][]byte{"by ascending keys": nil, "by a boundary": key(800)} {
		t.Run(name, func(t *testing.T) {
			s := newStepsTest(t, 0)
			for i := range 3000 {
				s.change(i, +1)
				if i != 500 {
					continue
				}
				mustCount(t, s.x, key(1), key(9000), s.rev, s.m) // leaves a step that starts at key 9000
				if boundary != nil {
					if err := s.x.EnsureBoundary(boundary, s.m); err != nil {
						t.Fatal(err)
					}
				}
			}
			if n := mustCount(t, s.x, key(1), key(9000), s.rev, s.m); n != 2999 {
				t.Errorf("counted %d of 2999 keys", n)
			}
		})
	}
}

func TestWrongBoundsMakeNoSecondRunAtOneKey(t *testing.T) {
	s := newStepsTest(t, 0)
	for i := range 2 * DefaultRunKeys {
		s.change(i, +1)
	}
	s.change(DefaultRunKeys, -1) // the first key of the second run
	s.x.DamageForTesting(key(DefaultRunKeys), 2)
	s.change(DefaultRunKeys, +1)
	if n := s.x.Runs(); n != 2 {
		t.Errorf("%d runs, want 2", n)
	}
}
