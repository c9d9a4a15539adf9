package host

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// FeedSession is the server's end of one stream of feeds. It has no goroutine: the gRPC handler
// drives it, and so does the simulation.
type FeedSession struct {
	s  *Server
	st *feedStream
}

// OpenFeeds starts a session. ready is called when Flush has something to send; it must not
// block or call the session.
func (s *Server) OpenFeeds(ready func()) FeedSession {
	st := &feedStream{kick: ready}
	st.mu.feeds = make(map[uint64]*feed)
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	s.feeds.mu.streams = append(s.feeds.mu.streams, st)
	s.feeds.open.Add(1)
	return FeedSession{s, st}
}

// Close ends the session. It is called once.
func (x FeedSession) Close() {
	all := &x.s.feeds
	all.mu.Lock()
	defer all.mu.Unlock()
	all.mu.streams = slices.DeleteFunc(all.mu.streams, func(other *feedStream) bool { return other == x.st })
	all.open.Add(-1)
}

// Subscribe takes a request of the client. An error ends the stream.
func (x FeedSession) Subscribe(m *rangepb.FeedsRequest) error { return x.s.subscribe(x.st, m) }

// Flush gives each feed that is ready one turn to send. One goroutine calls it at a time. An error
// ends the stream.
func (x FeedSession) Flush(send func(*rangepb.FeedsResponse) error) error {
	st := x.st
	st.mu.Lock()
	ready := st.mu.ready
	st.mu.ready = nil
	st.mu.Unlock()
	for _, f := range ready {
		st.mu.Lock()
		f.inReady = false
		st.mu.Unlock()
		if err := x.s.feed(st, f, send); err != nil && !errors.Is(err, errEnded) {
			return err
		}
	}
	return nil
}

// Feeds serves the feeds of a client.
func (s *Server) Feeds(stream grpc.BidiStreamingServer[rangepb.FeedsRequest, rangepb.FeedsResponse]) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	ready := make(chan struct{}, 1)
	session := s.OpenFeeds(func() { background.Wake(ready) })
	defer session.Close()
	go func() { // it ends with the stream
		for {
			m, err := stream.Recv()
			if err == nil {
				err = session.Subscribe(m)
			}
			if err != nil {
				cancel(err)
				return
			}
		}
	}()
	loop := s.cfg.Pacer.NewLoop()
	for ctx.Err() == nil {
		select {
		case <-ready:
			loop.AwaitTurn()
			if err := session.Flush(stream.Send); err != nil {
				cancel(err)
			}
		case <-ctx.Done():
		}
	}
	cause := context.Cause(ctx)
	if _, ok := status.FromError(cause); ok {
		return cause
	}
	return status.FromContextError(cause).Err()
}
