package backup

import (
	"errors"
	"fmt"
	"testing"
)

func TestRelayKeepsTheOrderAndStopsAtTheFirstError(t *testing.T) {
	const rows = 5000
	errFull := errors.New("full")
	for _, failing := range []int{0, rows / 2, rows - 1, rows} {
		taken := 0
		r := startRelay(func(key, value []byte) error {
			if string(key) != fmt.Sprint(taken) || len(value) != taken {
				t.Errorf("row %d is %q with %d bytes", taken, key, len(value))
			}
			if taken++; taken > failing {
				return errFull
			}
			return nil
		})
		var added error
		for i := 0; i < rows && added == nil; i++ {
			added = r.add(fmt.Append(nil, i), make([]byte, i))
		}
		closed := r.close()
		if taken != min(failing+1, rows) || errors.Is(closed, errFull) != (failing < rows) || failing <= rows/2 && added == nil {
			t.Errorf("failing at %d: %d rows were taken; add returned %v, and close %v", failing, taken, added, closed)
		}
	}
}
