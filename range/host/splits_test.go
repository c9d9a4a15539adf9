package host

import (
	"fmt"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// TestManySplitsAreOneLine: what the log says of splits does not grow with them.
func TestManySplitsAreOneLine(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	h := &Host{log: zap.New(core)}
	begin := func(from, to uint64) {
		for id := from; id <= to; id++ {
			h.splits.add(&rangepb.RangeDescriptor{RangeId: id, Epoch: 2, Start: fmt.Appendf(nil, "k%d", id)}, int64(10*id))
		}
	}
	h.LogSplits()
	if logs.Len() != 0 {
		t.Errorf("no split: %v", logs.All())
	}
	begin(5, 5)
	h.LogSplits()
	h.LogSplits()
	begin(6, 1000)
	h.LogSplits()
	got := ""
	for _, line := range logs.All() {
		got += fmt.Sprintln(line.Message, line.ContextMap())
	}
	want := `range split map[at:"k5" epoch:2 range:5 revision:50]
ranges split map[first-at:"k6" first-range:6 last-at:"k1000" last-range:1000 ranges:995 revision:10000]
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
