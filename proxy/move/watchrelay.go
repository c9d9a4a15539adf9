package move

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/gateway"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// relayedWatchers are those of one stream that start in the history of a moving tenant's source (R19). Each has a
// twin in the watch service, whose events are the copy's until the switch, and are dropped. It wraps a
// proxy.WatchStream, and implements Local.
type relayedWatchers struct {
	proxy.WatchStream
	gates *Gates

	// admitted is the move that the last call of Authorize has found, or nil.
	admitted *Move
	// sourceRevision is shared by the requests of one batch, and 0 until one needs it.
	batch          uint64
	sourceRevision int64
	// requested counts the requests to create a watcher, and answered their responses, which keep that order.
	requested, answered int
	// expected has an expectedWatcher for each relayed one, by that count.
	expected sync.Map

	// The rest belongs to the goroutine that sends, and is nil before the first relayed watcher.
	move   *Move
	stream *Stream
	space  tenant.Space
	// twins are those that may still have events of the copy.
	twins map[int64]bool
}

type expectedWatcher struct {
	move    *Move
	space   tenant.Space
	request *pb.WatchCreateRequest
	// revision is the current one, as the client is told.
	revision int64
	// last is for a watcher without a move. It has the events of the source's last change, which precede the twin's.
	last []*mvccpb.Event
}

// Watch wraps a Watch stream, so that the source of a moving tenant feeds its watchers.
func (g *Gates) Watch(inner proxy.WatchStream) proxy.WatchStream {
	return &relayedWatchers{WatchStream: inner, gates: g}
}

// Authorize lets the user of a tenant watch although a move has closed that tenant.
func (w *relayedWatchers) Authorize(c *guard.Caller, r *pb.WatchCreateRequest) error {
	w.admitted = w.gates.moveOf(c)
	if w.admitted != nil {
		c.Move = w.admitted
	}
	return w.gates.Guard.UnlessMoving(c, w.WatchStream.Authorize(c, r))
}

// Create makes a watcher a twin if it must be relayed, and has the watch service create it.
func (w *relayedWatchers) Create(ctx context.Context, n proxy.NewWatcher) error {
	if n.Batch != w.batch {
		w.batch = n.Batch
		w.sourceRevision = 0
	}
	if err := w.expect(ctx, &n.Caller, n.Asked, &n.Local); err != nil {
		return err
	}
	return w.WatchStream.Create(ctx, n)
}

// expect takes every watcher that is about to be created. If it must be relayed, it changes the start of its twin.
func (w *relayedWatchers) expect(ctx context.Context, c *guard.Caller, r *pb.WatchCreateRequest, twin *watch.CreateRequest) (err error) {
	w.requested++
	e := expectedWatcher{move: w.admitted, space: c.Space, request: r, revision: twin.Current}
	t := c.Space.Tenant()
	switch keys, continues := tenancy.CutoverWatch(t, r.StartRevision); {
	case twin.Denied != "" || r.StartRevision < 0:
		return nil
	case continues:
		if e.last, err = w.lastChange(ctx, c.Space, r, keys); errors.Is(err, mvcc.ErrCompacted) {
			twin.StartRevision = 1 // That is below the floor too, and before any change.
			return nil
		} else if len(e.last) == 0 {
			return err
		}
		if !r.PrevKv { // Only the source has the previous values.
			e.move = nil
		}
		twin.StartRevision = t.Created + 1
	case e.move == nil:
		return nil
	case c.Closed():
		if w.sourceRevision == 0 {
			if w.sourceRevision, err = e.move.SourceRevision(ctx); err != nil {
				return ErrInterrupted
			}
		}
		e.revision = w.sourceRevision
		if r.StartRevision <= twin.Current {
			twin.StartRevision = 0
		}
		if at := e.move.Switch(); at != nil { // The current revision may be from after it.
			twin.StartRevision = max(r.StartRevision, at.First+1)
		}
	case r.StartRevision == 0 || r.StartRevision > t.ImportCeiling+1:
		return nil
	default:
		twin.StartRevision = t.Created + 1
	}
	w.expected.Store(w.requested, e)
	return nil
}

// Next sends the source's events while it waits for responses of the watch service.
func (w *relayedWatchers) Next(ctx context.Context) ([]*watch.Response, error) {
	for w.stream != nil {
		_, again, err := w.stream.Advance(ctx, 0)
		if err != nil {
			return nil, err
		} else if again == nil {
			break
		}
		waiting, cancel := context.WithCancel(ctx)
		stop := background.RuntimeOf(again).AfterEnd(again, cancel)
		responses, err := w.WatchStream.Next(waiting)
		stop()
		woken := waiting.Err() != nil && ctx.Err() == nil && errors.Is(err, context.Canceled)
		cancel()
		if !woken {
			return responses, err
		}
	}
	return w.WatchStream.Next(ctx)
}

// Deliver passes a response of the watch service on, unless the relay deals with it.
func (w *relayedWatchers) Deliver(ctx context.Context, r *watch.Response) error {
	taken, err := w.take(ctx, r)
	if taken || err != nil {
		return err
	}
	return w.WatchStream.Deliver(ctx, r)
}

// take sees every response of the watch service, and reports whether it has sent or dropped it. Otherwise it may
// have changed its revision.
func (w *relayedWatchers) take(ctx context.Context, r *watch.Response) (taken bool, _ error) {
	if r.Created {
		return w.created(ctx, r)
	}
	if w.stream == nil {
		return false, nil
	}
	// A server learns of the switch before any event or progress that follows it.
	at, _, err := w.stream.Advance(ctx, 0)
	switch {
	case err != nil:
		return true, err
	case r.Canceled:
		return w.cancelled(ctx, r, at)
	case w.stream.Muted(r.WatchID), at == nil && r.HasEvents():
		return true, nil
	case at == nil:
		return w.progress(ctx, r)
	case !r.HasEvents():
		r.Revision = max(r.Revision, at.First)
	case w.twins[r.WatchID]:
		return true, w.sendOwn(ctx, r, at)
	}
	return false, nil
}

// created is take for the answer to a request for a watcher.
func (w *relayedWatchers) created(ctx context.Context, r *watch.Response) (taken bool, _ error) {
	w.answered++
	found, ok := w.expected.LoadAndDelete(w.answered)
	if !ok {
		return false, nil
	}
	e := found.(expectedWatcher)
	r.Revision = e.revision
	if r.Canceled {
		return false, nil
	}
	if e.move == nil {
		if err := w.SendAs(ctx, r, tenant.Space{}); err != nil {
			return true, err
		}
		last := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: e.request.StartRevision}, WatchId: r.WatchID, Events: e.last}
		return true, w.Send(ctx, last, e.request.Fragment)
	}
	if w.stream == nil {
		w.move = e.move
		w.space = e.space
		w.stream = e.move.NewStream(w)
		w.twins = map[int64]bool{}
	}
	w.twins[r.WatchID] = true
	w.stream.Add(r.WatchID, e.request, cmp.Or(e.request.StartRevision, e.revision+1))
	return false, nil
}

// lastChange returns a watcher's events of the source's last change, which has changed keys (R18). As after a
// compaction at that revision, they have no previous values.
func (w *relayedWatchers) lastChange(ctx context.Context, space tenant.Space, r *pb.WatchCreateRequest, keys [][]byte) (events []*mvccpb.Event, _ error) {
	first, _ := tenant.Space{}.WatchInterval(r.Key, nil)
	watched := rangepb.SpanOf(first, r.RangeEnd)
	gets := new(pb.TxnRequest)
	for _, key := range keys {
		if watched.Contains(key) {
			gets.Success = append(gets.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, Revision: r.StartRevision}}})
		}
	}
	if len(gets.Success) == 0 {
		return nil, nil
	}
	res, err := w.gates.Router.Do(ctx, space.Request(&mvcc.Request{Txn: gets, Permit: placementpb.Unchecked}))
	if err == nil {
		err = space.Result(res)
	}
	if err != nil {
		return nil, err
	}
	for i, op := range res.Txn.Responses {
		e := &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: gets.Success[i].GetRequestRange().Key, ModRevision: r.StartRevision}}
		filter := pb.WatchCreateRequest_NODELETE
		if found := op.GetResponseRange().GetKvs(); len(found) > 0 {
			e, filter = &mvccpb.Event{Kv: found[0]}, pb.WatchCreateRequest_NOPUT
		}
		if !slices.Contains(r.Filters, filter) {
			events = append(events, e)
		}
	}
	return events, nil
}

// cancelled forgets a watcher that the watch service has cancelled, and ends the stream where a compaction requires it.
// It reports whether it has dealt with the response.
func (w *relayedWatchers) cancelled(ctx context.Context, r *watch.Response, at *Switch) (taken bool, _ error) {
	if at == nil && r.Revision != 0 {
		r.Revision, _ = w.stream.Through(0)
	}
	twin := w.twins[r.WatchID]
	delete(w.twins, r.WatchID)
	switch relayed := w.stream.Remove(r.WatchID); {
	case r.CompactRevision == 0:
	case relayed: // The copy is compacted, which says nothing about the source.
		return true, ErrInterrupted
	case twin && at != nil && gateway.ClientOfCall(ctx).Address != "":
		// Patroni, a client of the JSON gateway, ignores a cancellation, and lists its keys again only when the stream ends.
		last := &pb.WatchResponse{Header: &pb.ResponseHeader{}, WatchId: r.WatchID, Canceled: true, CompactRevision: r.CompactRevision}
		return true, cmp.Or(w.Send(ctx, last, false), ErrInterrupted)
	}
	return false, nil
}

// progress gives a notification the source's revision. Like etcd, it drops one that it cannot vouch for.
func (w *relayedWatchers) progress(ctx context.Context, r *watch.Response) (dropped bool, err error) {
	var current int64
	if r.WatchID < 0 {
		if current, err = w.move.SourceRevision(ctx); err != nil {
			return true, nil
		}
	}
	at, _, err := w.stream.Advance(ctx, current)
	exact := true
	if at != nil {
		r.Revision = at.First
	} else {
		r.Revision, exact = w.stream.Through(current)
	}
	return !exact || w.stream.Muted(r.WatchID), err
}

// sendOwn sends those events of a twin that have followed the switch.
func (w *relayedWatchers) sendOwn(ctx context.Context, r *watch.Response, at *Switch) error {
	r.DropThrough(at.First)
	if !r.HasEvents() {
		return nil
	}
	delete(w.twins, r.WatchID)
	return w.WatchStream.Deliver(ctx, r)
}

// Send sends a response whose events need no translation.
func (w *relayedWatchers) Send(ctx context.Context, r *pb.WatchResponse, fragment bool) error {
	return w.SendAs(ctx, watch.Relayed(r, fragment), tenant.Space{})
}

// Empty implements Local.
func (w *relayedWatchers) Empty(ctx context.Context, r *pb.WatchCreateRequest, revision int64) bool {
	probe := &pb.RangeRequest{Revision: revision, KeysOnly: true, Limit: 1}
	probe.Key, probe.RangeEnd = w.space.WatchInterval(r.Key, r.RangeEnd)
	res, err := w.gates.Router.Do(ctx, &mvcc.Request{Range: probe, Permit: placementpb.Unchecked})
	return err == nil && len(res.Range.Kvs) == 0
}
