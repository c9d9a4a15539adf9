package stall

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// inContact is a node whose sequencer answers.
type inContact struct{ Contact }

func (inContact) QuietTicks() int { return 0 }

// /readyz shows the reason without a login.
func TestReasonForAStallNamesNoKey(t *testing.T) {
	w := Watchdog{Contact: inContact{}, StallTicks: 1, Stalled: func(int) []rangepb.Span {
		return []rangepb.Span{{Start: []byte("/private")}}
	}}
	if spans, err := w.Check(); len(spans) != 1 || err == nil || strings.Contains(err.Error(), "private") {
		t.Errorf("spans %v, reason %v", spans, err)
	}
}
