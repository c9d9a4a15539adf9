package simulation

import "testing"

func TestChaseDeadline(t *testing.T) {
	t.Parallel()
	const never = 100 * catchUpWrites
	slow := func(write int64) int64 { return 1 + write/10 }
	for name, c := range map[string]struct {
		smallScans bool
		// next is the revision that the watcher wants at a write. Each write takes one revision.
		next     func(write int64) int64
		from, to int64
	}{
		"slow with roomy scans":     {false, slow, catchUpWrites, catchUpWrites},
		"stuck":                     {true, func(int64) int64 { return 1 }, catchUpWrites, catchUpWrites + 1},
		"live but without progress": {true, func(write int64) int64 { return write }, 2 * catchUpWrites, 2 * catchUpWrites},
		"slow with small scans":     {true, slow, 10 * catchUpWrites, 11 * catchUpWrites},
	} {
		d, write := chaseDeadline{smallScans: c.smallScans}, int64(1)
		for write < never && !d.passes(c.next(write), write) {
			write++
		}
		if write < c.from || write > c.to {
			t.Errorf("%s: the time is up at write %d, want %d to %d", name, write, c.from, c.to)
		}
	}
}
