package expbackoff

import (
	"errors"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestTableLengthensOnlyTheTimeoutsOfSlowHandshakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var table PatienceTable
		timeOut := func(url string, handshakes uint64) float64 {
			began := time.Now()
			ctx, p, cancel := table.Limit(t.Context(), []string{url}, time.Second)
			defer cancel()
			p.Handshakes.Add(handshakes)
			<-ctx.Done()
			return time.Since(began).Seconds()
		}
		var slow, gone []float64
		for range 6 {
			slow = append(slow, timeOut("slow", 1))
			gone = append(gone, timeOut("gone", 0))
		}
		if !slices.Equal(slow, []float64{1, 2, 4, 8, 16, 16}) || slices.Max(gone) != 1 {
			t.Errorf("waited %v s for the slow peer, and %v s for the one that is gone", slow, gone)
		}

		<-time.After(MaxDoublings * PatienceHalfLife)
		timeOut("other", 1)
		if held := maps.Collect(table.slow.Range); len(held) != 1 {
			t.Errorf("the table holds %v, want only the peer that was slow lately", held)
		}
	})
}

func TestOutlastRepeatsOnlyWhileConnecting(t *testing.T) {
	for failure, want := range map[error]int{nil: 1, io.EOF: 1, ErrConnecting: 1 + maxRepeats} {
		calls := 0
		got, err := Outlast(func(err error) (int, error) {
			calls++
			return calls, err
		}, failure)
		if got != want || !errors.Is(err, failure) {
			t.Errorf("%v: ended with %v after %d calls, want %d", failure, err, got, want)
		}
	}
}
