package expbackoff

import (
	"math"
	"testing"
)

func TestPausesDoubleUpToTheLongest(t *testing.T) {
	var pause int64
	for n, want := range []int64{3, 6, 12, 24, 25, 25} {
		if pause = NextPause(pause, 3, 25); pause != want || Doubled[int64](n, 3, 25) != want {
			t.Errorf("pause %d is %d and %d, want %d", n, pause, Doubled[int64](n, 3, 25), want)
		}
	}
	const longest int64 = math.MaxInt64
	if NextPause(longest-1, 1, longest) != longest || Doubled(1000, 1, longest) != longest {
		t.Error("a long pause overflows")
	}
}
