package kube

import (
	"errors"
	"testing"
)

func TestSearchFindsTheCapacity(t *testing.T) {
	for _, start := range []int{1, 3, 500} {
		for capacity := 0; capacity < 8000; capacity += 1 + capacity/20 {
			steps := 0
			got, err := search(start, start <= capacity, func(rate int) (bool, error) {
				if steps++; steps > 20 {
					t.Fatalf("from %d to a capacity of %d: the search does not end", start, capacity)
				}
				return rate <= capacity, nil
			})
			tooLow := float64(capacity) > precision*float64(got)
			if capacity < start/16 {
				tooLow = false
			}
			if err != nil || got > capacity || tooLow || start == 500 && steps > 9 {
				t.Errorf("from %d to a capacity of %d: got %d, %v in %d steps", start, capacity, got, err, steps)
			}
		}
	}
}

func TestSearchStopsAtAnError(t *testing.T) {
	broken := errors.New("broken")
	if got, err := search(500, true, func(int) (bool, error) { return true, broken }); got != 500 || !errors.Is(err, broken) {
		t.Errorf("got %d, %v; want 500 and the error", got, err)
	}
}

func TestSearchOutlastsTheBacklogOfAnOverload(t *testing.T) {
	const capacity = 2600
	backlog := 0
	try := func(rate int) (bool, error) {
		backlog = max(0, backlog+rate-capacity)
		return backlog == 0, nil
	}
	if got, err := search(500, true, recovering(500, true, try)); err != nil || got > capacity || precision*float64(got) < capacity {
		t.Errorf("got %d, %v for a capacity of %d", got, err, capacity)
	}
}
