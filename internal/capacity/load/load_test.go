package load

import (
	"fmt"
	"testing"
)

func TestSamplesAreBoundedAndUniform(t *testing.T) {
	var s Sampler
	s.Observe(1, []byte("early"), 1)
	if got := s.Take(1); len(got) > 0 {
		t.Fatalf("sampled before it began: %v", got)
	}
	for i := range 100_000 {
		s.Observe(1, fmt.Appendf(nil, "%05d", i), 1)
	}
	samples, low := s.Take(1), 0
	for _, sample := range samples {
		if sample.Key[0] < '5' {
			low++
		}
	}
	if len(samples) != maxSamples || low < maxSamples/3 || low > 2*maxSamples/3 {
		t.Errorf("%d samples, %d of the first half", len(samples), low)
	}
	if s.Stop(1); s.Active() {
		t.Error("active without a range")
	}
}
