package remote

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// feedPeer sends no events by itself, and leaves the answers to calls to a test.
type feedPeer struct {
	Peer
	answer func(done func(error))
}

func (feedPeer) Feeds(FeedHandler) func() { return nothing }
func (feedPeer) Close()                   {}

func (p feedPeer) Call(_ string, _, _ proto.Message, done func(error)) func() {
	p.answer(done)
	return nothing
}

func TestALaggingFeedStaysOnlyOnABusyStream(t *testing.T) {
	const patience = 10
	for name, c := range map[string]struct {
		bytes, ticks, nudges int
		sourceErr            error
		stays                bool
	}{
		"a full link":             {bytes: busyBytes, nudges: maxStays - 1, stays: true},
		"a quiet stream":          {bytes: 100, nudges: 1},
		"a stream that stopped":   {bytes: busyBytes, ticks: 2 * patience, nudges: 1},
		"a replica that lags":     {bytes: busyBytes, nudges: 1, sourceErr: errors.New("unresolved")},
		"a turn that never comes": {bytes: busyBytes, nudges: maxStays},
	} {
		bubble.Test(t, func(t *testing.T) {
			l := newLayout([]string{""}, []uint64{2, 3})
			cfg, id := l.config(nil), l.ranges[0].RangeId
			var source uint64
			cfg.Dial = func(node uint64) Peer {
				return feedPeer{answer: func(done func(error)) {
					if node == source {
						time.AfterFunc(100*time.Millisecond, func() { done(c.sourceErr) })
					} else {
						done(nil)
					}
				}}
			}
			f := newFeeds(newRanges(t, cfg), taken(1))
			f.Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
			current := func() uint64 {
				f.mu.Lock()
				defer f.mu.Unlock()
				return f.mu.feeds[id].node
			}
			source = current()
			f.mu.streams[source].Receive(&rangepb.FeedsResponse{RangeId: id + 1, Body: &rangepb.FeedsResponse_Chunk{Chunk: &rangepb.Chunk{Events: make([]byte, c.bytes)}}})
			for range c.ticks {
				f.Tick(patience)
			}
			for range c.nudges {
				f.Move(id)
				f.CheckLag(id, 2)
				<-time.After(time.Second)
			}
			if stays := current() == source; stays != c.stays {
				t.Errorf("%s: stays = %t", name, stays)
			}
		})
	}
}

func TestTheFollowersOfARangeAskAllItsVoters(t *testing.T) {
	x := &feed{desc: newLayout([]string{""}, []uint64{2, 3, 4, 5}).ranges[0]}
	x.desc.ReplicaOn(5).Learner = true
	asked := map[uint64]bool{}
	for self := uint64(10); self < 20; self++ {
		nodes := x.sources(self)
		asked[nodes[x.first(nodes, self)]] = true
	}
	if len(asked) != 3 || asked[5] {
		t.Errorf("asked %v", asked)
	}
}
