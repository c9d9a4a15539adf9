package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	sharedWatchers = 5
	sharedPause    = 25 * time.Millisecond
)

// sharedStream is a client with several watchers on one stream, as clientv3 has. A progress response
// for the stream counts for each of them. It is not resumed: new watchers take its place.
type sharedStream struct {
	client *simClient
	// conn is nil between two streams. The watchers' ids are their indexes plus one.
	conn     *watch.Client
	node     *simNode
	life     int
	watchers []*simWatch
	// created is how many of them the server has confirmed.
	created int
	// returnsBefore is the world's onlyReplicaReturns when conn was opened.
	returnsBefore int
}

// shareStream starts such a client for the random phase.
func (w *world) shareStream() {
	s := &sharedStream{client: w.addClient()}
	w.repeat(sharedPause, s.act)
}

// act reads what has arrived, and then adds a watcher or requests progress.
func (s *sharedStream) act() {
	w := s.client.w
	if s.conn != nil && (s.node.down || s.node.life != s.life) {
		s.conn = nil
	}
	if s.conn != nil && (!s.take() || w.rng.IntN(100) == 0) {
		s.conn.Close()
		s.conn = nil
	}
	if s.conn == nil {
		n := w.pickServer()
		if n == nil || !n.up() || w.following.copying() || w.following != nil && !w.following.started {
			return
		}
		*s = sharedStream{client: s.client, conn: n.front().Watch.Open(), node: n, life: n.life, returnsBefore: w.onlyReplicaReturns}
	}
	if conn := s.conn; s.node.up() {
		s.node.current(func(revision, compacted int64) {
			switch {
			case revision == 0 || s.conn != conn || conn.Full():
			case len(s.watchers) < 2 || len(s.watchers) < sharedWatchers && w.rng.IntN(10) == 0:
				s.create(revision, compacted)
			default:
				conn.RequestProgress(revision)
			}
		})
	}
}

func (s *sharedStream) create(revision, compacted int64) {
	c := s.client
	start, end := c.span()
	from := max(1, revision+1-c.w.rng.Int64N(2)*c.w.rng.Int64N(8))
	// It counts as over, so that nothing but this stream looks after it.
	wt := &simWatch{c: c, over: true, Watch: &history.Watch{
		Name: fmt.Sprint("shared watch ", len(c.watches)), Start: string(start), End: string(end), From: from,
	}}
	c.watches, s.watchers = append(c.watches, wt), append(s.watchers, wt)
	s.conn.Create(watch.CreateRequest{
		Start: start, End: end, StartRevision: from, WatchID: int64(len(s.watchers)), Current: revision, Compacted: compacted,
	}, watch.AdmitAll)
}

// take records the responses, and reports whether all watchers go on.
func (s *sharedStream) take() bool {
	w := s.client.w
	out, err := s.conn.Next(noWait)
	if w.endedByLostReplica(err, s.returnsBefore) {
		return false
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		w.failed(fmt.Errorf("shared stream: %w", err))
		return false
	}
	messages, err := history.Messages(nil, out...)
	w.failedIf(err)
	for _, resp := range messages {
		if resp.Canceled {
			return false
		}
		to := s.watchers[:s.created]
		if resp.WatchId != watch.InvalidWatchID {
			to = s.watchers[resp.WatchId-1:][:1]
		}
		if resp.Created {
			s.created++
		}
		w.sightings.count(sharedProgress, len(to) > 1)
		for _, wt := range to {
			wt.node = s.node
			wt.got(resp)
		}
	}
	return true
}
