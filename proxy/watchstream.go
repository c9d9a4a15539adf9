package proxy

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"

	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// WatchStream is a Watch stream as the handler uses it, and as AddOns.Watch wraps it. One goroutine at a time calls
// Authorize and Create, and another the rest.
type WatchStream interface {
	// Authorize says whether a caller may watch what it asks for. It may be repeated, and precedes the Create of a
	// watcher that is not denied.
	Authorize(*guard.Caller, *pb.WatchCreateRequest) error
	// Create queues a watcher, or its denial. Next returns the answers in the same order. An error ends the stream.
	Create(context.Context, NewWatcher) error
	// Next waits for responses of the watch hub.
	Next(context.Context) ([]*watch.Response, error)
	// Deliver sends one of them, as the stream's user sees it.
	Deliver(context.Context, *watch.Response) error
	// SendAs sends any response, as it looks in a space.
	SendAs(context.Context, *watch.Response, watch.Space) error
	// Compact cancels a watcher as compacted at a revision. It does not block.
	Compact(id, revision int64)
}

// NewWatcher is a request for a watcher, after its check.
type NewWatcher struct {
	Caller guard.Caller
	Asked  *pb.WatchCreateRequest
	// Local is the request for the watch hub. Its keys are not translated yet.
	Local watch.CreateRequest
	// Batch is the same for requests that had all arrived before the first of them was handled.
	Batch uint64
}

// clientStream is the WatchStream of a client, inside all wrappers. It checks the stream's user before each message.
type clientStream struct {
	pb.Watch_WatchServer
	server *watchServer
	client *watch.Client
	// wrapped is this stream inside its wrappers.
	wrapped WatchStream
	owner   *guard.WatchOwner
	access  *guard.WatchAccess
	// batches counts those of its requests. It belongs to the goroutine that handles them.
	batches uint64
	// rates are charged for the events. They belong to the goroutine that sends.
	rates rates
}

// open returns the stream of a call, whose watchers are those of client.
func (s *watchServer) open(call pb.Watch_WatchServer, client *watch.Client) *clientStream {
	stream := &clientStream{
		Watch_WatchServer: call, server: s, client: client,
		owner: s.Guard.NewWatchOwner(call.Context()), access: s.Guard.NewWatchAccess(client),
	}
	stream.wrapped = s.wrap(stream)
	return stream
}

// Authorize implements WatchStream.
func (s *clientStream) Authorize(c *guard.Caller, r *pb.WatchCreateRequest) error {
	return c.MayRead(c.Space.WatchInterval(r.Key, r.RangeEnd))
}

// Create ties the stream to the caller of a permitted watcher, and confines that watcher to the caller's keys.
func (s *clientStream) Create(ctx context.Context, w NewWatcher) error {
	server := s.server
	if w.Local.Denied == "" {
		if err := server.grants().CheckWatchStart(&w.Caller, w.Local.Current); err != nil {
			return err
		}
		if err := s.owner.Bind(s.Context(), w.Caller); err != nil {
			return err
		}
		server.Guard.ConfineWatcher(ctx, &w.Caller, &w.Local)
	}
	s.access.Expect(ctx, &w.Caller, w.Asked, w.Local.Denied)
	s.client.Create(w.Local, watcherLimit(ctx, server.Limiter, w.Caller, server.refusals))
	return nil
}

// Next implements WatchStream.
func (s *clientStream) Next(ctx context.Context) ([]*watch.Response, error) {
	return s.client.Next(ctx)
}

// Deliver implements WatchStream.
func (s *clientStream) Deliver(ctx context.Context, r *watch.Response) error {
	return s.SendAs(ctx, r, s.owner.Space())
}

// SendAs implements WatchStream.
func (s *clientStream) SendAs(ctx context.Context, r *watch.Response, space watch.Space) error {
	return s.server.sendResponse(ctx, r, space, s)
}

// Compact implements WatchStream.
func (s *clientStream) Compact(id, revision int64) { s.client.Compact(id, revision) }

// check returns an error if the user may no longer have the stream, and a channel that is closed when that may have changed.
func (s *clientStream) check() (changed <-chan struct{}, _ error) {
	g := s.server.Guard
	changed = g.Changed(g.View())
	if err := s.owner.CheckTenant(); err != nil {
		return nil, err
	}
	return changed, cmp.Or(s.owner.CheckFence(s.Context()), s.access.Check())
}

// Send sends a response without events.
func (s *clientStream) Send(r *pb.WatchResponse) error {
	if err := s.prepare(); err != nil {
		return err
	}
	return s.Watch_WatchServer.Send(r)
}

// SendMsg sends a packed response.
func (s *clientStream) SendMsg(m any) error {
	p := m.(*packedResponse)
	if err := s.prepare(p.events...); err != nil {
		return err
	}
	s.rates.spendEvents(int(p.size()) - len(p.frame))
	return s.Watch_WatchServer.SendMsg(m)
}

// prepare checks the stream's owner again, and samples some encoded events. A server learns of a change of the
// auth state before it emits any later event.
func (s *clientStream) prepare(events ...mem.SliceBuffer) error {
	if err := cmp.Or(s.owner.CheckFence(s.Context()), s.owner.CheckTenant()); err != nil {
		return err
	}
	owner := s.owner.Caller()
	if owner == nil {
		return nil
	}
	sample := sampling{sampler: s.server.Inspector.Sampler, ctx: s.Context(), user: owner.User}.untranslated(owner)
	for _, piece := range events {
		for rest := []byte(piece); len(rest) > 0; {
			key, size := wire.NextEvent(&rest)
			sample.offer(inspect.Watch, key, nil, inspect.Cost{Bytes: size})
		}
	}
	return nil
}
