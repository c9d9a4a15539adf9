package proxy

import (
	"context"
	"errors"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// WatchSource is where the Watch service gets its events and revisions.
type WatchSource struct {
	Service *watch.Hub
	// Current returns a linearizable current revision and the compacted one, under a
	// permit (R9); router.ErrStalePermit. Without contact with the sequencer it returns
	// what this node knows.
	Current func(ctx context.Context, permit uint64) (revision, compacted int64, err error)
	// Known returns the newest revision that this node has heard of, if the sequencer tells it of every
	// revision at once. A progress request then waits for no query.
	Known func() (revision int64, ok bool)
	// Versions reads previous versions, for prev_kv.
	Versions watch.Versions
}

// watchServer is etcd's Watch service: it turns requests into calls of
// watch.Hub and what that queues into etcd's responses.
type watchServer struct {
	pb.UnimplementedWatchServer
	*Config
	// wrap is AddOns.Watch.
	wrap     func(WatchStream) WatchStream
	refusals *refusalLog
	// stopping ends the streams.
	stopping <-chan struct{}
}

// Watch serves one stream: the caller's goroutine sends, and others read and handle the requests.
func (s *watchServer) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	served := s.Role.Watch(stream.Context())
	if err := context.Cause(served); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(s.beginStream(stream.Context()))
	defer cancel(nil)
	client := s.Watches.Service.Open()
	defer client.Close()
	if requiresLeader(ctx) {
		client.RequireLeader()
	}

	bound := s.open(stream, client)
	go s.receive(ctx, bound, cancel)
	go func() {
		for ctx.Err() == nil {
			changed, err := bound.check()
			if err != nil {
				cancel(err)
			}
			select {
			case <-s.stopping:
				cancel(rpctypes.ErrGRPCStopped)
			case <-served.Done():
				cancel(context.Cause(served))
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	err := s.send(ctx, served, bound)
	switch cause := context.Cause(ctx); {
	case stream.Context().Err() != nil:
		if errors.Is(stream.Context().Err(), context.Canceled) {
			return rpctypes.ErrGRPCWatchCanceled
		}
		return stream.Context().Err()
	case cause != nil:
		return toResumable(stream.Context(), cause)
	}
	return toResumable(stream.Context(), err)
}

// receive reads the client's requests until there are no more. fail must cancel ctx.
func (s *watchServer) receive(ctx context.Context, stream *clientStream, fail func(error)) {
	queue := newWatchQueue(func(batch []*pb.WatchRequest) {
		if err := s.handle(ctx, stream, batch); err != nil {
			fail(err)
		}
	})
	for ctx.Err() == nil {
		switch req, err := stream.Recv(); {
		case errors.Is(err, io.EOF):
			return // a client that has nothing more to ask is still sent its events
		case err != nil:
			fail(err)
		case req.GetCreateRequest() != nil, req.GetCancelRequest() != nil, req.GetProgressRequest() != nil: // an unknown or empty request is ignored (etcd/W1)
			queue.add(req)
		}
	}
}

// handle carries out a batch of requests in order.
func (s *watchServer) handle(ctx context.Context, stream *clientStream, batch []*pb.WatchRequest) error {
	query := batchQuery{ask: s.Watches.Current}
	client := stream.client
	stream.batches++
	for _, req := range batch {
		if err := ctx.Err(); err != nil {
			return err
		}
		// A member of etcd answers a progress request from its own revision. So does this node, if it can.
		answered := false
		if req.GetProgressRequest() != nil {
			var known int64
			if known, answered = s.Watches.Known(); answered {
				client.RequestProgress(known)
			}
		}
		revision, compacted, c, denied, err := s.admit(ctx, stream, &query, req.GetCreateRequest())
		if err == nil && req.GetCreateRequest() != nil && denied == "" && s.grants().CheckWatchStart(&c, revision) != nil {
			s.Role.Expect(ctx, c.GrantedAt())
			query.forget()
			revision, compacted, c, denied, err = s.admit(ctx, stream, &query, req.GetCreateRequest())
		}
		if err != nil {
			return err
		}
		// A progress request visits all watchers of the stream under the node's lock, so a round
		// trip paces it even if it is answered already. And the answer grows old while a request waits for a slow client.
		if req.GetProgressRequest() != nil || client.Full() {
			query.forget()
		}
		switch u := req.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			r := u.CreateRequest
			audit.Watch(ctx, r, revision, denied)
			who := s.holder(ctx)
			create := watch.CreateRequest{
				Start: r.Key, End: r.RangeEnd, StartRevision: r.StartRevision, WatchID: r.WatchId,
				PrevKV: r.PrevKv, Fragment: r.Fragment, Progress: r.ProgressNotify,
				NoPut:     slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT),
				NoDelete:  slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE),
				Principal: who.Principal, Tenant: who.Tenant,
				Current: revision, Compacted: compacted, Denied: denied,
			}
			if err := stream.wrapped.Create(ctx, NewWatcher{Caller: c, Asked: r, Local: create, Batch: stream.batches}); err != nil {
				return err
			}
		case *pb.WatchRequest_CancelRequest:
			client.Cancel(u.CancelRequest.WatchId, revision)
		case *pb.WatchRequest_ProgressRequest:
			if !answered {
				client.RequestProgress(revision)
			}
		}
	}
	return nil
}

// admit returns the current revision, and says why the client may not watch what it
// asks for; create is nil if it asks for something else. That is the check at the creation
// (etcd/W6), and guard.WatchAccess has the later ones.
func (s *watchServer) admit(ctx context.Context, stream *clientStream, query *batchQuery, create *pb.WatchCreateRequest) (revision, compacted int64, _ guard.Caller, denied string, err error) {
	if create == nil {
		revision, compacted, err = query.current(ctx, placementpb.Unchecked)
		return revision, compacted, guard.Caller{}, "", err
	}
	g := s.Guard
	for {
		c, refused := g.Who(ctx)
		if refused == nil {
			refused = g.Count(stream.wrapped.Authorize(&c, create))
		}
		permit := g.Permit(&c, true)
		denied = ""
		if refused != nil {
			denied, permit = ToGRPC(refused).Error(), c.View.Permit()
		}
		revision, compacted, err = query.current(ctx, permit)
		if !g.Again(ctx, &c, err) {
			return revision, compacted, c, denied, err
		}
	}
}

// send sends what the service queues for the stream, until served ends.
func (s *watchServer) send(ctx, served context.Context, stream *clientStream) error {
	for {
		responses, err := stream.wrapped.Next(ctx)
		if err == nil && served.Err() != nil {
			err = context.Cause(served)
		}
		if err != nil {
			return err
		}
		for len(responses) > 0 {
			if responses, err = s.sendBurst(ctx, stream, responses); err != nil {
				return err
			}
		}
	}
}

// sendBurst sends the next burst of responses, and returns the rest.
func (s *watchServer) sendBurst(ctx context.Context, stream *clientStream, responses []*watch.Response) (rest []*watch.Response, err error) {
	owner := stream.owner.Caller()
	n, heavy := nextBurst(responses)
	if heavy && owner != nil && owner.InTenant() {
		t, err := admitBurst(ctx, s.Admission, owner)
		if err != nil {
			return nil, err
		}
		defer t.Done(false)
	}
	for i, r := range responses[:n] {
		responses[i] = nil // what is sent is not held
		if r.Void() {
			continue
		}
		err := s.deliver(ctx, r, stream)
		if overtaken, ok := errors.AsType[*watch.OvertakenError](err); ok {
			err = s.deliver(ctx, stream.client.CancelOvertaken(r, overtaken), stream)
		}
		if err != nil {
			return nil, err
		}
	}
	return responses[n:], nil
}

// deliver sends a response through the stream's wrappers, unless its watcher has lost its access.
func (s *watchServer) deliver(ctx context.Context, r *watch.Response, stream *clientStream) error {
	send, err := stream.access.Screen(r)
	if !send {
		return err
	}
	return stream.wrapped.Deliver(ctx, r)
}
