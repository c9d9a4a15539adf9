package wallclock

import (
	"testing"
	"time"
)

func TestReadingsMoveApart(t *testing.T) {
	before, after := At(time.Unix(5000, 1), time.Second), At(time.Unix(1000, 2), 3*time.Second)
	if after.Sub(before) != 2*time.Second || before.UnixNano() != 5000e9+1 || after.UnixNano() != 1000e9+2 || after.Location() != time.UTC {
		t.Errorf("%v, then %v: has the layout of time.Time changed?", before, after)
	}
}
