package bulk

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/compat"
)

// maxLiveWatches bounds the cost of each write.
const maxLiveWatches = 2

// watch is the same watcher on etcd and on one member.
type watch struct {
	request *pb.WatchCreateRequest
	server  *server
	// marker is a key in the span that is written only to end this watch.
	marker    []byte
	want, got *recording
}

// recording collects the events of a watcher. Its fields may be read once done is closed.
type recording struct {
	done   chan struct{}
	events []*mvccpb.Event
	err    error
}

// watchLive starts a watch that lasts over the next actions.
func (r *run) watchLive() { r.startWatch(0) }

// watchHistory starts a watch in the past. It may stay, and catch up during the next actions.
func (r *run) watchHistory() {
	if w := r.startWatch(r.drawRevision()); r.chance(60) {
		r.finishWatch(w)
	}
}

func (r *run) startWatch(revision int64) *watch {
	if len(r.watches) == maxLiveWatches {
		r.finishWatch(r.watches[0])
	}
	b := r.drawBlock(r.drawWidth())
	s := oneOf(r.rng, b.span(), b.table.span(), b.table.span(), allKeys)
	w := &watch{
		request: &pb.WatchCreateRequest{Key: s.key, RangeEnd: s.end, StartRevision: revision, PrevKv: r.chance(50), Fragment: r.chance(30)},
		server:  r.anyMember(), marker: fmt.Appendf(b.span().key, "/marker-%x", r.rng.Uint64()),
	}
	if r.chance(20) {
		w.request.Filters = append(w.request.Filters, oneOf(r.rng, pb.WatchCreateRequest_NOPUT, pb.WatchCreateRequest_NODELETE))
	}
	r.note("watch %v on %s", w.request, w.server.member.Name)
	// etcd needs quadratic time to cut a response into fragments, and the events are the same without.
	whole := proto.CloneOf(w.request)
	whole.Fragment = false
	w.want, w.got = r.record(r.etcd, whole, w.marker), r.record(w.server, w.request, w.marker)
	r.watches = append(r.watches, w)
	return w
}

// record creates a watcher, and receives its events in the background up to the first on marker.
func (r *run) record(s *server, request *pb.WatchCreateRequest, marker []byte) *recording {
	ctx, cancel := context.WithCancel(r.t.Context())
	defer time.AfterFunc(timeout, cancel).Stop()
	stream, err := pb.NewWatchClient(s.conn).Watch(ctx)
	r.must(err)
	r.must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}))
	if response, err := stream.Recv(); !response.GetCreated() || response.Canceled {
		r.t.Fatalf("watch %v was not created: %v, %v", request, response, err)
	}
	rec := &recording{done: make(chan struct{})}
	go func() {
		defer close(rec.done)
		defer cancel()
		rec.err = rec.receive(stream, marker)
	}()
	return rec
}

func (rec *recording) receive(stream pb.Watch_WatchClient, marker []byte) error {
	var complete int64 // the last revision of the last whole response
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return fmt.Errorf("cancelled: %v", response)
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision <= complete {
				return fmt.Errorf("an event of revision %d follows the response for %d", event.Kv.ModRevision, complete)
			}
			if !bytes.Equal(event.Kv.Key, paddingKey) {
				rec.events = append(rec.events, event)
			}
			if bytes.Equal(event.Kv.Key, marker) {
				return nil
			}
		}
		if n := len(response.Events); n > 0 && !response.Fragment {
			complete = response.Events[n-1].Kv.ModRevision
		}
	}
}

// finishWatches finishes the watches on some members.
func (r *run) finishWatches(members []*server) {
	for _, w := range slices.Clone(r.watches) {
		if slices.Contains(members, w.server) {
			r.finishWatch(w)
		}
	}
}

// finishWatch ends a watch and compares its events. Each server may cut its responses differently.
func (r *run) finishWatch(w *watch) {
	r.watches = without(r.watches, w)
	// One of these passes the filter.
	r.write(compat.Put, &pb.PutRequest{Key: w.marker})
	r.write(compat.DeleteRange, &pb.DeleteRangeRequest{Key: w.marker})
	name := w.server.member.Name
	want, got := r.awaitEvents(w, w.want, "etcd"), r.awaitEvents(w, w.got, name)
	// Both end with the marker, so different lengths show as a different event.
	for i := range min(len(want), len(got)) {
		if lines := compat.DiffMessages(want[i], got[i]); len(lines) > 0 {
			r.t.Fatalf("watch %v: event %d, on %q at revision %d, differs (etcd | %s):\n%s",
				w.request, i, want[i].Kv.Key, want[i].Kv.ModRevision, name, strings.Join(lines, "\n"))
		}
	}
	r.stats.Events += len(want)
}

func (r *run) awaitEvents(w *watch, rec *recording, server string) []*mvccpb.Event {
	select {
	case <-rec.done:
	case <-time.After(timeout):
		r.t.Fatalf("watch %v on %s did not reach revision %d within %v", w.request, server, r.history.current, timeout)
	}
	if rec.err != nil {
		r.t.Fatalf("watch %v on %s, after %d events: %v", w.request, server, len(rec.events), rec.err)
	}
	return rec.events
}
