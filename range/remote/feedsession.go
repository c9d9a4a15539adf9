package remote

import (
	"context"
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

// Subscriber is the server that has opened a stream of feeds.
type Subscriber struct {
	Name string
	// Member is false for a standalone proxy.
	Member bool
}

// OpenFeeds starts a session. ready is called when Next has something to send; it must not
// block or call the session.
func (s *Server) OpenFeeds(subscriber Subscriber, ready func()) FeedSession {
	st := &feedStream{subscriber: subscriber, kick: ready, feeds: make(map[uint64]*feed)}
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	s.feeds.mu.streams = append(s.feeds.mu.streams, st)
	return FeedSession{s, st}
}

// Close ends the session. It is called once.
func (x FeedSession) Close() {
	all := &x.s.feeds
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, f := range x.st.feeds { // in any order: each by itself
		all.closeLocked(f)
	}
	x.st.feeds = nil
	all.mu.streams = slices.DeleteFunc(all.mu.streams, func(other *feedStream) bool { return other == x.st })
}

// Next gives the feeds their turns until one has messages, and returns those. They are valid until the next
// call. After it has returned none, the session calls ready when there are more. One goroutine calls it at a time.
func (x FeedSession) Next() []*rangepb.FeedsResponse {
	for f := x.nextInLine(); f != nil; f = x.nextInLine() {
		out, err := x.s.turn(f)
		if err != nil {
			out = x.s.feeds.end(f, err)
		}
		if len(out) > 0 {
			return out
		}
	}
	return nil
}

// nextInLine returns the open feed whose turn it is, or nil.
func (x FeedSession) nextInLine() (next *feed) {
	st := x.st
	x.s.feeds.mu.Lock()
	defer x.s.feeds.mu.Unlock()
	for ; next == nil && len(st.line) > 0; st.line[0], st.line = nil, st.line[1:] {
		if f := st.line[0]; f.isOpen() {
			next, f.inLine = f, false
		}
	}
	st.drained, st.pressure.idle = st.drained || next == nil, 0
	return next
}

// Feeds serves the feeds of a client.
func (s *Server) Feeds(stream grpc.BidiStreamingServer[rangepb.FeedsRequest, rangepb.FeedsResponse]) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	ready := make(chan struct{}, 1)
	session := s.OpenFeeds(s.cfg.Caller(ctx), func() { background.Wake(ready) })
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
			for out := session.Next(); len(out) > 0 && ctx.Err() == nil; out = session.Next() {
				for _, m := range out {
					if err := stream.Send(m); err != nil {
						cancel(err)
					}
				}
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
