package counts

import "testing"

func TestRebuildInBatchesLosesNoKey(t *testing.T) {
	const keys, runKeys = 1000, 4
	m := newModel()
	for i := range keys {
		m.add(string(key(i)), int64(1+i), 1)
		if i%3 == 0 {
			m.add(string(key(i)), int64(1+keys+i), -1)
		}
	}
	runs, err := cutter{runKeys: runKeys, forgotten: keys / 2}.rebuild(m, nil, nil)
	if err != nil || len(runs) < keys/runKeys {
		t.Fatalf("%d runs, %v", len(runs), err)
	}
	for i, r := range runs {
		var end []byte
		if i+1 < len(runs) {
			end = runs[i+1].start
		}
		if want := m.count(r.start, end, 3*keys); r.count != want {
			t.Errorf("the run from %q counts %d keys, want %d", r.start, r.count, want)
		}
	}
}

// interrupted is a Scanner that runs a function after it has read past a key.
type interrupted struct {
	*model
	past string
	then func()
}

func (s *interrupted) History(start, end []byte, after int64, fn func([]byte, int64, int) error) error {
	err := s.model.History(start, end, after, fn)
	if then := s.then; then != nil && (end == nil || string(end) > s.past) {
		s.then = nil
		then()
	}
	return err
}

// Two snapshots arrive in one empty run. The second is installed while the first is being counted.
func TestResetKeepsTheCountsOfANeighbour(t *testing.T) {
	x, m := New(Options{RunKeys: 4}), newModel()
	m.add("a1", 1, 1)
	scan := &interrupted{model: m, past: "n", then: func() {
		m.add("n1", 2, 1)
		if err := x.Reset([]byte("n"), []byte("o"), m); err != nil {
			t.Fatal(err)
		}
	}}
	if err := x.Reset([]byte("a"), []byte("b"), scan); err != nil {
		t.Fatal(err)
	}
	x.check(t)
	if n := mustCount(t, x, nil, nil, 2, m); n != 2 {
		t.Errorf("the count is %d, want 2", n)
	}
}
