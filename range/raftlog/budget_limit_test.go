package raftlog

import "testing"

func TestRowLimitReplacesTheBudget(t *testing.T) {
	for _, c := range []struct {
		used  int64
		limit uint64
		free  bool
	}{{49, 50, true}, {50, 50, false}, {799, 800, true}, {800, 800, false}} {
		b := Budget{RowLimit: func(uint64) uint64 { return c.limit }}
		b.rows.Store(c.used)
		if b.RowsFree() != c.free {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}
