package doubling

import (
	"math"
	"testing"
)

func TestPausesDoubleUpToTheLongest(t *testing.T) {
	var pause int64
	for n, want := range []int64{3, 6, 12, 24, 25, 25} {
		if pause = Next(pause, 3, 25); pause != want || Times[int64](n, 3, 25) != want {
			t.Errorf("pause %d is %d and %d, want %d", n, pause, Times[int64](n, 3, 25), want)
		}
	}
	const longest int64 = math.MaxInt64
	if Next(longest-1, 1, longest) != longest || Times(1000, 1, longest) != longest {
		t.Error("a long pause overflows")
	}
}
