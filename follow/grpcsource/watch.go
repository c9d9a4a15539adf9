package grpcsource

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// progressID is the watch ID of a response to a progress request.
const progressID = -1

// openWatch returns a stream that ends when its member loses the leader.
func (m *member) openWatch(ctx context.Context, r *pb.WatchCreateRequest, opts ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	watch, err := pb.NewWatchClient(m.conn).Watch(requireLeader(ctx), opts...)
	if err != nil {
		return nil, err
	}
	// If this fails, the next receive returns the reason.
	_ = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
	return watch, nil
}

// Compacted learns the revision from a watch's cancellation. It starts that watch only after a read
// has failed, because etcd scans its history for one that it accepts.
func (s *source) Compacted(t *background.Task, known int64) (int64, error) {
	probe := max(known, 1)
	return call(t, s.member, callTimeout, func(ctx context.Context) (int64, error) {
		_, err := pb.NewKVClient(s.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Revision: probe})
		if !hasText(err, rpctypes.ErrCompacted) {
			return known, err
		}
		watch, err := s.openWatch(ctx, &pb.WatchCreateRequest{Key: []byte{0}, StartRevision: probe})
		for err == nil {
			var resp *pb.WatchResponse
			resp, err = watch.Recv()
			switch {
			case resp.GetCompactRevision() > known:
				return resp.CompactRevision, s.checkHeader(resp.Header)
			case resp.GetCanceled() && s.isTenant() && resp.CancelReason == "":
				return known, s.checkHeader(resp.Header)
			case resp.GetCanceled():
				err = cancellation(resp)
			case resp.GetCreated() && s.isTenant():
				// A tenant continues a watch from just after its cutover, where it has no state (R18). The answer to this
				// follows any news of a compaction.
				cancel := &pb.WatchCancelRequest{WatchId: resp.WatchId}
				err = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: cancel}})
			}
		}
		return known, err
	})
}

func cancellation(resp *pb.WatchResponse) error {
	if resp.CompactRevision != 0 {
		return fmt.Errorf("it has compacted at revision %d, past the watch", resp.CompactRevision)
	}
	return fmt.Errorf("it has cancelled the watch: %s", resp.CancelReason)
}

func (s *source) Watch(t *background.Task, from int64) (standby.SourceStream, error) {
	return s.watch(t, &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from}, s.hawser)
}

// WatchKeys is Watch for the keys of an interval, as etcd names it. The stream takes the answers to RequestProgress
// from etcd too, so the caller must know that its version sends them in order.
func (s *source) WatchKeys(t *background.Task, key, rangeEnd []byte, from int64) (standby.SourceStream, error) {
	return s.watch(t, &pb.WatchCreateRequest{Key: key, RangeEnd: rangeEnd, StartRevision: from}, true)
}

func (s *source) watch(t *background.Task, request *pb.WatchCreateRequest, takesProgress bool) (standby.SourceStream, error) {
	if _, err := s.Revision(t); err != nil { // for a fresh token
		return nil, err
	}
	ctx, cancel := context.WithCancel(asFollower(t.Context()))
	if s.settings.SmallBuffers { // The events are for a tenant.
		ctx = metadata.AppendToOutgoingContext(ctx, followwire.UnsharedHeader, "1")
	}
	if s.settings.PreviousValues && !s.hawser {
		s.markRelay(ctx)
	}
	// etcd takes quadratic time to cut a large revision into fragments.
	request.Fragment, request.PrevKv = s.hawser, s.settings.PreviousValues
	watch, err := s.openWatch(ctx, request, grpc.ForceCodecV2(rawCodec{}))
	if err != nil {
		cancel()
		return nil, s.explain(err)
	}
	w := &stream{member: s.member, takesProgress: takesProgress, watch: watch, queue: newQueue(s.bufferBytes()), cancel: cancel, progress: make(chan struct{}, 1)}
	go func() { w.queue.fail(s.explain(w.receive(ctx))) }()
	go w.sendProgressRequests(ctx)
	return w, nil
}

// stream implements standby.SourceStream.
type stream struct {
	*member
	*queue
	takesProgress bool
	watch         pb.Watch_WatchClient
	cancel        context.CancelFunc
	progress      chan struct{}
}

func (w *stream) Close() { w.cancel() }

func (w *stream) RequestProgress() { background.Wake(w.progress) }

func (w *stream) sendProgressRequests(ctx context.Context) {
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	for background.WaitFor(ctx, w.progress) {
		if w.watch.Send(request) != nil {
			return
		}
	}
}

// receive fills the queue until the stream fails.
func (w *stream) receive(ctx context.Context) error {
	var last int64 // the revision of the last event
	created, inFragments := false, false
	for {
		var raw rawResponse
		if err := w.watch.RecvMsg(&raw); err != nil {
			return err
		}
		resp, err := raw.decode(func(part []*mvccpb.Event) error {
			last = part[len(part)-1].Kv.ModRevision
			return w.queue.add(ctx, part, last-1)
		})
		if err != nil {
			return err
		}
		if err := w.checkHeader(resp.Header); err != nil {
			return err
		}
		through := int64(0)
		switch n := len(resp.Events); {
		case resp.Canceled || resp.CompactRevision != 0:
			return cancellation(resp)
		case n > 0:
			last, inFragments = resp.Events[n-1].Kv.ModRevision, resp.Fragment
			if through = last; inFragments {
				through--
			}
		case resp.Created:
			created = true
			continue
		case w.takesProgress && created && !inFragments && resp.WatchId == progressID:
			through = resp.Header.GetRevision()
		default:
			continue
		}
		if err := w.queue.add(ctx, resp.Events, through); err != nil {
			return err
		}
	}
}
