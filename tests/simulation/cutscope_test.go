package simulation

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// scopedOutsider returns a node that stores no range, and whose cuts have left out the put of "k"
// at the returned revision.
func scopedOutsider(t *testing.T) (*world, *simNode, int64) {
	w := sixNodes(t)
	n := w.nodes[5]
	w.pass(t, time.Second)
	revision := w.ask(t, w.nodes[0], putOf("k", 0)).Put.Header.Revision
	w.pass(t, 2*tickInterval)
	if known, _ := n.core.Frontier.Revision(); known != revision || n.core.Frontier.Complete(nil, nil) >= revision {
		t.Fatalf("after revision %d, the node knows of %d and is complete up to %d", revision, known, n.core.Frontier.Complete(nil, nil))
	}
	return w, n, revision
}

func TestWatcherWidensTheScopeOfCuts(t *testing.T) {
	w, n, revision := scopedOutsider(t)
	watcher := n.watchKeys(t, "k", "l", revision)
	w.until(t, tickInterval/2, "the event that the cuts had left out", func() bool { return watcher.poll().lastEvent == revision })
	revision = w.ask(t, w.nodes[0], putOf("k", 0)).Put.Header.Revision
	w.until(t, tickInterval/2, "the next event", func() bool { return watcher.poll().lastEvent == revision })
}

func TestSerializableReadOutsideTheScopeIsCurrent(t *testing.T) {
	w, n, _ := scopedOutsider(t)
	if res := w.ask(t, n, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("k"), Serializable: true}}); len(res.Range.Kvs) != 1 {
		t.Errorf("the read misses the put: %v", res.Range)
	}
}

func TestWholeCutFollowsAPauseInWrites(t *testing.T) {
	w, n, revision := scopedOutsider(t)
	w.until(t, electionTimeout+tickInterval, "a whole cut", func() bool { return n.core.Frontier.Complete(nil, nil) == revision })
}

func TestSerializableReadOutsideTheScopeNeedsNoSequencer(t *testing.T) {
	w, n, _ := scopedOutsider(t)
	n.peers.sequencer = -1 // What the node asks is lost.
	if res := w.ask(t, n, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("k"), Serializable: true}}); len(res.Range.Kvs) != 1 {
		t.Errorf("the read misses the put: %v", res.Range)
	}
}
