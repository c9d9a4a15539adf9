package proxy

import (
	"context"
	"errors"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/audit"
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
	refusals *refusalLog
	// stopping ends the streams.
	stopping <-chan struct{}
}

// Watch serves one stream: the caller's goroutine sends, and others read and handle the requests.
func (s *watchServer) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	served := s.Standby.Watch(stream.Context())
	if err := context.Cause(served); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(s.Guard.beginStream(stream.Context()))
	defer cancel(nil)
	client := s.Watches.Service.Open()
	defer client.Close()
	if requiresLeader(ctx) {
		client.RequireLeader()
	}

	bound := &boundStream{Watch_WatchServer: stream, guard: s.Guard, sampler: s.Inspector.Sampler, unshared: followwire.WantsUnshared(ctx)}
	bound.access = watchAccess{guard: s.Guard, client: client}
	bound.relayed = relayedWatchers{server: s, bound: bound, client: client}
	go s.receive(ctx, bound, client, cancel)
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
	err := s.send(ctx, served, bound, client)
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
func (s *watchServer) receive(ctx context.Context, stream *boundStream, client *watch.Client, fail func(error)) {
	queue := newWatchQueue(func(batch []*pb.WatchRequest) {
		if err := s.handle(ctx, stream, client, batch); err != nil {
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
func (s *watchServer) handle(ctx context.Context, stream *boundStream, client *watch.Client, batch []*pb.WatchRequest) error {
	query := batchQuery{ask: s.Watches.Current}
	var sourceRevision int64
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
		revision, compacted, c, denied, err := s.admit(ctx, &query, req.GetCreateRequest())
		if err == nil && req.GetCreateRequest() != nil && denied == "" && checkWatchStart(s.Standby, &c, revision) != nil {
			s.Standby.Expect(ctx, c.grantedAt())
			query.forget()
			revision, compacted, c, denied, err = s.admit(ctx, &query, req.GetCreateRequest())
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
			who, admit := s.Guard.client(ctx), watcherLimit(ctx, s.Limiter, c, s.refusals)
			create := watch.CreateRequest{
				Start: r.Key, End: r.RangeEnd, StartRevision: r.StartRevision, WatchID: r.WatchId,
				PrevKV: r.PrevKv, Fragment: r.Fragment, Progress: r.ProgressNotify,
				Principal: who.Principal, Tenant: who.Tenant,
				Current: revision, Compacted: compacted, Denied: denied,
			}
			if err := stream.relayed.expect(ctx, &c, r, &create, &sourceRevision); err != nil {
				return err
			}
			if denied == "" {
				if err := checkWatchStart(s.Standby, &c, revision); err != nil {
					return err
				}
				if err := stream.bind(c); err != nil {
					return err
				}
				s.Guard.confineWatcher(ctx, &c, &create)
			}
			create.NoPut = slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT)
			create.NoDelete = slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE)
			stream.access.expect(ctx, &c, r, denied)
			client.Create(create, admit)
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
// (etcd/W6), and watchAccess has the later ones.
func (s *watchServer) admit(ctx context.Context, query *batchQuery, create *pb.WatchCreateRequest) (revision, compacted int64, _ caller, denied string, err error) {
	if create == nil {
		revision, compacted, err = query.current(ctx, placementpb.Unchecked)
		return revision, compacted, caller{}, "", err
	}
	g := s.Guard
	for {
		c, refused := g.who(ctx)
		if refused == nil {
			c.move = g.moveOf(&c)
			refused = g.count(g.unlessMoving(&c, c.mayRead(c.space.WatchInterval(create.Key, create.RangeEnd))))
		}
		permit := g.permit(&c, true)
		if denied = ""; refused != nil {
			denied, permit = toGRPC(refused).Error(), c.view.Permit()
		}
		revision, compacted, err = query.current(ctx, permit)
		if !g.again(ctx, &c, err) {
			return revision, compacted, c, denied, err
		}
	}
}

// send sends what the service queues for the stream, until served ends.
func (s *watchServer) send(ctx, served context.Context, stream *boundStream, client *watch.Client) error {
	for {
		responses, err := stream.relayed.next(ctx, client)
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
func (s *watchServer) sendBurst(ctx context.Context, stream *boundStream, responses []*watch.Response) (rest []*watch.Response, err error) {
	owner := stream.owner.Load()
	n, heavy := nextBurst(responses)
	if heavy && owner != nil && owner.space.ID() != 0 {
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
			err = s.deliver(ctx, stream.relayed.client.CancelOvertaken(r, overtaken), stream)
		}
		if err != nil {
			return nil, err
		}
	}
	return responses[n:], nil
}

// deliver sends a response, unless its watcher has lost its access or the relay of a move deals with it.
func (s *watchServer) deliver(ctx context.Context, r *watch.Response, stream *boundStream) error {
	if send, err := stream.access.screen(r); !send {
		return err
	}
	taken, err := stream.relayed.take(ctx, r)
	if taken || err != nil {
		return err
	}
	return s.sendResponse(ctx, r, stream.space(), stream)
}
