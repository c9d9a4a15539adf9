package remote

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// restWorld has feeds from a single node. A test ends their streams and fires their timers.
type restWorld struct {
	Peer
	feeds *Feeds
	// stream is the open stream, or nil.
	stream FeedHandler
	timers []func()
	// waits are the durations of all timers so far.
	waits []time.Duration
}

func newRestWorld(t *testing.T, starts ...string) (*restWorld, []*rangepb.RangeDescriptor) {
	w, l := &restWorld{}, newLayout(starts, []uint64{2})
	cfg := l.config(nil)
	cfg.Dial = func(uint64) Peer { return w }
	cfg.After = func(d time.Duration, f func()) func() {
		w.timers, w.waits = append(w.timers, f), append(w.waits, d)
		return nothing
	}
	w.feeds = newFeeds(newRanges(t, cfg), taken(1))
	w.feeds.Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
	return w, l.ranges
}

func (w *restWorld) Feeds(h FeedHandler) func() {
	w.stream = h
	return nothing
}

func (*restWorld) Close() {}

// breakStream ends the open stream, and returns the number of requests that were waiting for it.
func (w *restWorld) breakStream() (requests int) {
	s := w.stream
	if s == nil {
		return 0
	}
	w.stream = nil
	requests = len(s.Requests())
	s.Ended(errors.New("the node is down"))
	return requests
}

// retry fires the timers that are set, and returns the number of requests that they cause.
// Each stream breaks before the next timer fires.
func (w *restWorld) retry() (requests int) {
	due := w.timers
	w.timers = nil
	for _, fire := range due {
		fire()
		requests += w.breakStream()
	}
	return requests
}

func TestRetriesOfFeedsDoNotMultiplyWhileTheirNodeIsDown(t *testing.T) {
	w, ranges := newRestWorld(t, "", "b", "c")
	w.breakStream()
	for round := range 4 {
		if got := w.retry(); got != len(ranges) {
			t.Errorf("round %d: %d requests for %d feeds", round, got, len(ranges))
		}
	}
}

func TestRetriesBackOffForTheNode(t *testing.T) {
	w, ranges := newRestWorld(t, "", "b", "c")
	w.breakStream()
	if w.feeds.Move(ranges[0].RangeId); w.stream != nil {
		t.Error("a move has opened a stream during the backoff")
	}
	w.retry()
	w.retry()
	w.timers[0]()
	w.stream.Receive(&rangepb.FeedsResponse{RangeId: ranges[0].RangeId, Body: &rangepb.FeedsResponse_Pending{Pending: &rangepb.Pending{}}})
	w.breakStream()
	if want := []time.Duration{feedBackoff(1), feedBackoff(2), feedBackoff(3), feedBackoff(1)}; !slices.Equal(w.waits, want) {
		t.Errorf("waits of %v, want %v", w.waits, want)
	}
}

func TestAMoveReplacesTheRetryOfADeclinedFeed(t *testing.T) {
	w, ranges := newRestWorld(t, "")
	w.stream.Requests()
	w.stream.Receive(&rangepb.FeedsResponse{RangeId: ranges[0].RangeId})
	w.feeds.Move(ranges[0].RangeId)
	if got := w.retry(); got != 1 {
		t.Errorf("the move and the timer made %d requests, want 1", got)
	}
}

func TestAFeedIsRetriedOnceAfterSeveralBadMessages(t *testing.T) {
	w, ranges := newRestWorld(t, "")
	w.stream.Requests()
	for range 3 {
		w.stream.Receive(&rangepb.FeedsResponse{RangeId: ranges[0].RangeId})
	}
	if got := w.retry(); got != 1 {
		t.Errorf("the timers made %d requests, want 1", got)
	}
}

// A decline says nothing about the node's other ranges.
func TestADeclinedFeedRestsAlone(t *testing.T) {
	w, ranges := newRestWorld(t, "", "b")
	decline := func(d *rangepb.RangeDescriptor) {
		w.stream.Requests()
		w.stream.Receive(&rangepb.FeedsResponse{RangeId: d.RangeId})
	}
	for i := range 3 {
		decline(ranges[0])
		w.timers[i]()
	}
	decline(ranges[0])
	if w.feeds.Move(ranges[1].RangeId); len(w.stream.Requests()) != 1 {
		t.Error("the other feed is not requested at once")
	}
	decline(ranges[1])
	if want := []time.Duration{feedBackoff(1), feedBackoff(2), feedBackoff(3), feedBackoff(4), feedBackoff(1)}; !slices.Equal(w.waits, want) {
		t.Errorf("waits of %v, want %v", w.waits, want)
	}
}
