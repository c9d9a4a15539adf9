package replica

import (
	"slices"
	"testing"
)

// waveRig has leaders 0 to n-1, of which the first minWaveRanges have writes in flight and the
// others wait.
type waveRig struct {
	*Waves
	seats []waveSeat
	woken []uint64
}

func newWaveRig(t *testing.T, n int) *waveRig {
	r := &waveRig{seats: make([]waveSeat, n)}
	r.Waves = NewWaves(func(id uint64) { r.woken = append(r.woken, id) })
	for i := range r.seats {
		r.seats[i] = waveSeat{waves: r.Waves, rangeID: uint64(i)}
		if got := r.write(i); got != (i < minWaveRanges) {
			t.Fatalf("leader %d admitted: %t", i, got)
		}
	}
	return r
}

func (r *waveRig) write(i int) bool {
	if !r.seats[i].admits() {
		return false
	}
	r.seats[i].proposed(1)
	return true
}

func (r *waveRig) answer(from, to int) {
	for i := from; i < to; i++ {
		r.seats[i].leave(false)
	}
}

func TestFewRangesNeverWaitForAWave(t *testing.T) {
	r := newWaveRig(t, minWaveRanges-1)
	for i := range r.seats {
		if !r.write(i) {
			t.Errorf("the second write of leader %d waits for the first", i)
		}
	}
}

func TestStalledRangeDoesNotHoldAWave(t *testing.T) {
	r := newWaveRig(t, minWaveRanges+10)
	r.answer(2, minWaveRanges)
	if len(r.woken) != 0 || r.write(minWaveRanges) {
		t.Fatalf("the next wave began with two ranges left: woken %v", r.woken)
	}
	r.answer(1, 2)
	if len(r.woken) != 10 || !slices.IsSorted(r.woken) {
		t.Fatalf("woken %v, want the ten that waited", r.woken)
	}
	for _, id := range r.woken {
		if !r.write(int(id)) {
			t.Errorf("leader %d was woken and is not admitted", id)
		}
	}
	if r.write(1) || !r.write(0) {
		t.Error("an answered leader must wait for the next wave, and the stalled one must not")
	}
	r.answer(minWaveRanges, minWaveRanges+10)
	if !r.write(1) {
		t.Error("the stalled range counts in a later wave")
	}
}

func TestManyStalledRangesHoldOthersOnce(t *testing.T) {
	r := newWaveRig(t, minWaveRanges+2)
	r.seats[minWaveRanges+1].leave(true) // it has lost leadership
	for range maxWaveTicks {
		r.Tick()
	}
	if !slices.Equal(r.woken, []uint64{minWaveRanges}) {
		t.Fatalf("woken %v", r.woken)
	}
	for range 3 {
		for i := range minWaveRanges + 1 {
			if !r.write(i) {
				t.Fatalf("leader %d waits again", i)
			}
		}
		r.answer(minWaveRanges, minWaveRanges+1)
	}
}
