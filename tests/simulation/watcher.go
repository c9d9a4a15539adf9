package simulation

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// noWait has ended, so a stream's Next returns what it has without blocking.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// simWatch is one watcher on a stream of its own, resumed after crashes.
type simWatch struct {
	*history.Watch
	c     *simClient
	truth bool
	// next is the first revision still wanted, and lastEvent that of the last event.
	next, lastEvent int64
	// conn is the stream, nil while there is none; node has its other end.
	conn *watch.Client
	node *simNode
	// served ends when that node must end the stream.
	served context.Context
	// promised is the highest progress of the connection.
	promised int64
	// returnsBefore is the world's onlyReplicaReturns when conn was opened.
	returnsBefore int
	// asks: it waits for the revision up to which it asks for progress.
	asks bool
	over bool
	// Planted bugs' memory.
	future bool
	before *pb.WatchResponse
}

// watch opens a watch, or looks after the ones there are.
func (c *simClient) watch() {
	w := c.w
	if len(c.watches) >= w.opt.mix.watches {
		return
	}
	wt := &simWatch{c: c, Watch: &history.Watch{Name: fmt.Sprintf("client %d watch %d", c.id, len(c.watches))}}
	wt.PrevKV = w.rng.IntN(2) == 0
	wt.NoPut, wt.NoDelete = w.rng.IntN(8) == 0, w.rng.IntN(8) == 0
	if w.rng.IntN(2) == 0 {
		wt.Start = string(c.key())
	} else {
		start, end := c.span()
		wt.Start, wt.End = string(start), string(end)
	}
	switch w.rng.IntN(3) {
	case 0:
		wt.next = max(1, c.lastRevision()-w.rng.Int64N(15))
	case 1:
		wt.next = c.lastRevision() + 1 + w.rng.Int64N(15)
		wt.future = true
	}
	c.watches = append(c.watches, wt)
	wt.connect()
}

// current asks for the current revision, as the node is told it; 0: it is not.
func (n *simNode) current(answered func(revision, compacted int64)) {
	life := n.life
	n.front().Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) {
		switch {
		case n.life != life:
		case err != nil || a.Refused:
			answered(0, 0)
		default:
			answered(a.Revision, a.Compacted)
		}
	})
}

func (wt *simWatch) connect() {
	if wt.over || wt.conn != nil || wt.node != nil {
		return
	}
	if n := wt.c.w.visitor.serverFor(wt.c); n != nil {
		wt.connectTo(n)
	}
}

func (wt *simWatch) connectTo(n *simNode) {
	if wt.served = n.serving(); wt.served.Err() != nil {
		return
	}
	wt.node = n
	n.current(wt.open)
}

// open makes the watch on the node that was asked for the current revision.
func (wt *simWatch) open(rev, compacted int64) {
	if rev == 0 || wt.over || wt.served.Err() != nil {
		wt.node = nil
		return
	}
	if wt.next == 0 {
		wt.next = rev + 1
	}
	if wt.From == 0 {
		wt.From = wt.next
	}
	wt.conn, wt.promised = wt.node.front().Watch.Open(), 0
	wt.returnsBefore = wt.c.w.onlyReplicaReturns
	if wt.c.id%2 == 1 {
		wt.conn.RequireLeader()
	}
	var end []byte
	if wt.End != "" {
		end = []byte(wt.End)
	}
	wt.conn.Create(watch.CreateRequest{
		Start: []byte(wt.Start), End: end, StartRevision: wt.next,
		PrevKV: wt.PrevKV, NoPut: wt.NoPut, NoDelete: wt.NoDelete,
		Current: rev, Compacted: compacted,
	}, watch.AdmitAll)
}

func (wt *simWatch) progress() {
	conn := wt.conn
	if conn == nil || conn.Full() || wt.asks {
		return
	}
	wt.asks = true
	wt.node.current(func(rev, _ int64) {
		wt.asks = false
		if rev > 0 && wt.conn == conn && !conn.Full() {
			conn.RequestProgress(rev)
		}
	})
}

// take reads what the watches of the client have been sent.
func (c *simClient) take() {
	for _, wt := range c.watches {
		if wt.connect(); !wt.stopped() {
			wt.take()
		}
	}
}

// stopped reports whether the watcher's client does not read now. While faults are played, some leave a watcher of a remote
// range unread until its server has ended the feed.
func (wt *simWatch) stopped() bool {
	return wt.c.w.playing && wt.c.id%3 == 2 && wt.conn != nil && wt.served.Err() == nil && !wt.node.stores([]byte(wt.Start)) && wt.followed()
}

func (wt *simWatch) disconnect() {
	wt.conn.Close()
	wt.conn, wt.node, wt.asks = nil, nil, false
}

// stopWatching ends all watches of the client.
func (c *simClient) stopWatching() {
	for _, wt := range c.watches {
		if !wt.over && wt.conn != nil {
			wt.disconnect()
		}
		wt.over = true
	}
}

// take reads what the watcher has been sent. It resumes elsewhere if its node ends the stream.
func (wt *simWatch) take() {
	w := wt.c.w
	if wt.conn == nil || wt.over {
		return
	}
	if wt.served.Err() != nil {
		wt.disconnect()
		return
	}
	followed := wt.followed()
	out, err := wt.conn.Next(noWait)
	w.sightings.count(resumedWithoutFeed, !followed && wt.followed())
	if errors.Is(err, watch.ErrStalled) && wt.mayStall() || isReadError(err) || w.endedByLostReplica(err, wt.returnsBefore) {
		w.stats.Stalled++
		wt.disconnect()
		return
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		w.fail = fmt.Errorf("watch %s: %w", wt.Name, err)
		return
	}
	if len(out) == 0 {
		return
	}
	messages, err := history.Messages(patientVersions{wt.node.front().Keyspace.History}, out...)
	for _, resp := range messages {
		for _, got := range wt.corruptWatch(resp) {
			wt.got(got)
		}
		if wt.over || wt.conn == nil {
			return
		}
	}
	// A large revision is read again for its previous versions. A server would wait, or cancel the watcher.
	if isReadError(err) || errors.Is(err, watch.ErrLater) || errors.Is(err, mvcc.ErrCompacted) {
		wt.disconnect()
	} else if err != nil {
		w.fail = fmt.Errorf("watch %s: %w", wt.Name, err)
	}
}

// mayStall reports whether the watcher's server may fall behind for so long that it ends the stream. Without
// faults, that takes a remote feed whose window is slow to open.
func (wt *simWatch) mayStall() bool {
	w := wt.c.w
	return !w.checker.calm || w.opt.thresholds.slowsFeeds() && wt.node.front().Keyspace.Feeds.Count() > 0
}

// followed reports whether the watcher's server has the feed of its first key.
func (wt *simWatch) followed() bool {
	front := wt.node.front()
	d := front.Router.Directory().Lookup([]byte(wt.Start))
	return d == nil || front.Frontier.Follows(d.RangeId)
}

// patientVersions leaves out a previous version that it cannot read now.
type patientVersions struct{ watch.Versions }

func (v patientVersions) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	kv, err := v.Versions.Previous(key, rev)
	if errors.Is(err, mvcc.ErrCompacted) {
		return nil, nil // A server would cancel the watcher. This one goes on, so that its later events are checked.
	}
	if re := new(rangepb.Error); errors.As(err, &re) && (re.Kind == rangepb.Unresolved || re.Kind == rangepb.Stale) {
		return nil, nil // a server would wait for a snapshot, a cut or another node
	}
	return kv, err
}

func (wt *simWatch) got(resp *pb.WatchResponse) {
	w := wt.c.w
	switch {
	case resp.Created && resp.Canceled && resp.CancelReason == rpctypes.ErrCorrupt.Error() && wt.node.lostOnlyReplica():
		wt.disconnect()
	case resp.Created && resp.Canceled:
		w.fail = fmt.Errorf("watch %s refused: %s", wt.Name, resp.CancelReason)
	case resp.Created:
	case resp.Canceled:
		if wt.truth {
			w.fail = fmt.Errorf("the truth at %d was compacted at %d", wt.next, resp.CompactRevision)
			return
		}
		wt.Responses = append(wt.Responses, history.Response{Compacted: resp.CompactRevision})
		wt.over = true
		wt.conn.Close()
	case len(resp.Events) == 0:
		if wt.promised = resp.Header.Revision; w.auditor != nil && wt.promised < wt.lastEvent {
			w.failed(fmt.Errorf("%s gets progress at %d after an event at %d, which its client would then get again", wt.Name, wt.promised, wt.lastEvent))
		}
		wt.Responses = append(wt.Responses, history.Response{Revision: resp.Header.Revision, Progress: true})
	default:
		r := history.Response{Revision: resp.Header.Revision}
		for _, e := range resp.Events {
			ev := history.Event{Delete: e.Type == mvccpb.Event_DELETE, Kv: proto.CloneOf(e.Kv), PrevKv: e.PrevKv}
			ev.Origin = importmark.OriginOf(ev.Kv)
			ev.Kv.ProtoReflect().SetUnknown(nil)
			importmark.SetSource(ev.Kv, importmark.SourceOf(e.Kv)) // Reads have that mark too.
			r.Events = append(r.Events, ev)
			wt.next, wt.lastEvent = max(wt.next, e.Kv.ModRevision+1), e.Kv.ModRevision
			if wt.truth {
				w.run.Truth = append(w.run.Truth, ev)
				w.leases.changed(ev, w.time.now)
				w.auditPair(ev.Kv)
			}
		}
		wt.node.served(useWatch, r.Events[0].Kv.Key)
		if wt.node.proxy != nil {
			w.stats.Proxies.Events += len(r.Events)
		}
		w.sightings.count(eventOfHotRange, wt.truth && w.lastAnswered >= wt.next)
		w.note("%s %d %d", wt.Name, r.Revision, len(r.Events))
		wt.Responses = append(wt.Responses, r)
	}
}

// reached says whether all watches of the client have everything up to last.
func (c *simClient) reached(last int64) bool {
	all := true
	for _, wt := range c.watches {
		if wt.over || wt.From > last || wt.next > last+1 || wt.conn != nil && wt.promised >= last {
			continue
		}
		if wt.next > last { // nothing but progress can be missing
			continue
		}
		wt.connect()
		wt.progress()
		all = false
	}
	return all
}

func (c *simClient) finish(run *history.Run, last int64) {
	for _, wt := range c.watches {
		if wt.From == 0 {
			continue // never got through
		}
		wt.Finished = !wt.over
		wt.UpTo = last
		run.Watches = append(run.Watches, wt.Watch)
	}
}
