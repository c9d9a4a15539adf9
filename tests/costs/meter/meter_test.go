package meter

import (
	"runtime"
	"sync"
	"testing"
)

func TestHoldCountsOnlyTheStepsOfItsGoroutine(t *testing.T) {
	lock, loop := &Site{Name: "lock"}, &Site{Name: "loop"}
	Reset()
	Step(loop)
	Locked(lock)
	Step(loop)
	var other sync.WaitGroup
	other.Go(func() { Step(loop) })
	other.Wait()
	Step(loop)
	Unlocked()
	if r := Read(); r.Steps["loop"] != 4 || r.Holds["lock"] != 2 {
		t.Errorf("got %+v", r)
	}
}

func TestPeakIsTheMemoryThatWasReleased(t *testing.T) {
	const size = 8 << 20
	loop := &Site{Name: "loop"}
	Reset()
	held := make([]byte, size)
	for range firstSample {
		Step(loop)
	}
	runtime.KeepAlive(held)
	if peak := Read().PeakBytes; peak < size*7/8 || peak > size*9/8 {
		t.Errorf("the peak is %d bytes, want about %d", peak, size)
	}
}
