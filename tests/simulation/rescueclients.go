package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// errUnnamedLoss is what the phase of range recoveries exists to find.
var errUnnamedLoss = errors.New("a recovery has lost a change that it did not name (R21)")

const (
	// rescueWritePause is the longest time between two writes, and rescueWriters how many may be in flight.
	rescueWritePause = 40 * time.Millisecond
	rescueWriters    = 12
	// rescuePatience is how long a client waits for an answer.
	rescuePatience = 2 * time.Second
)

// rescueClients write keys, each once, delete some of them, and mirror all keys through watches.
type rescueClients struct {
	w    *world
	keys []*writtenKey
	// named are the plans whose risks the operator has accepted.
	named []*adminpb.RangeRecovery
	// floor is the highest of the finished recoveries. Every informer must list at or above it.
	floor     int64
	informers []*informer
	inFlight  int
	nextWrite time.Duration
}

// writtenKey is what the clients know of a key.
type writtenKey struct {
	key []byte
	// put and deleted are the acknowledged revisions, or 0. deleting: a delete was sent.
	put, deleted int64
	deleting     bool
	// partner was put in the same transaction, or is nil.
	partner *writtenKey
}

func newRescueClients(w *world) *rescueClients {
	c := &rescueClients{w: w}
	for range 3 {
		c.informers = append(c.informers, &informer{c: c})
	}
	return c
}

// adopt counts the keys of a listing as written.
func (c *rescueClients) adopt(l *keyList) {
	for _, kv := range l.kvs {
		c.keys = append(c.keys, &writtenKey{key: kv.Key, put: kv.ModRevision})
	}
}

// freshKey returns a key that was never written, beside one of the ordinary clients' keys.
func (c *rescueClients) freshKey() []byte {
	return fmt.Appendf(keyAt(c.w.rng.IntN(c.w.keys())), "/rescue-%d", len(c.keys))
}

func (c *rescueClients) newKey() *writtenKey {
	k := &writtenKey{key: c.freshKey()}
	c.keys = append(c.keys, k)
	return k
}

// send starts a request on any server. done gets nil unless it has succeeded in time.
func (c *rescueClients) send(request *mvcc.Request, done func(*mvcc.Result)) {
	w, n := c.w, c.w.pickServer()
	if n == nil || !n.up() {
		done(nil)
		return
	}
	request.Permit = placementpb.Unchecked
	life, over := n.life, false
	leave := n.front().Router.Start(request, n.tasks.group.Exec, func(result *mvcc.Result, err error) {
		if err == nil && !over && n.life == life {
			over = true
			done(result)
		}
	})
	w.time.after(rescuePatience, func() {
		if over {
			return
		}
		if over = true; n.life == life {
			leave()
		}
		done(nil)
	})
}

// act reads the watches, and may begin a write.
func (c *rescueClients) act() {
	w := c.w
	if w.time.now < c.nextWrite {
		return
	}
	c.nextWrite = w.time.now + w.upTo(rescueWritePause)
	c.inform()
	if c.inFlight == rescueWriters {
		return
	}
	request, acknowledge := c.drawWrite()
	c.inFlight++
	c.send(request, func(result *mvcc.Result) {
		if c.inFlight--; result != nil {
			acknowledge(result)
		}
	})
}

// drawWrite returns a put, a delete, or a transaction that puts two keys, and what takes its result.
func (c *rescueClients) drawWrite() (*mvcc.Request, func(*mvcc.Result)) {
	w := c.w
	if len(c.keys) > 0 && w.rng.IntN(4) == 0 {
		if k := c.keys[w.rng.IntN(len(c.keys))]; k.put != 0 && !k.deleting {
			k.deleting = true
			return &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: k.key}}, func(result *mvcc.Result) {
				if result.DeleteRange.Deleted > 0 {
					k.deleted = result.DeleteRange.Header.Revision
				}
			}
		}
	}
	k := c.newKey()
	if w.rng.IntN(3) > 0 {
		return &mvcc.Request{Put: &pb.PutRequest{Key: k.key, Value: k.key}}, func(result *mvcc.Result) { k.put = result.Put.Header.Revision }
	}
	other := c.newKey()
	k.partner, other.partner = other, k
	txn := &pb.TxnRequest{}
	for _, key := range [][]byte{k.key, other.key} {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: key}}})
	}
	return &mvcc.Request{Txn: txn}, func(result *mvcc.Result) { k.put, other.put = result.Txn.Header.Revision, result.Txn.Header.Revision }
}

// startList reads all keys. done gets nil after a failure.
func (c *rescueClients) startList(done func(*keyList)) {
	c.send(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}}, func(result *mvcc.Result) {
		if result == nil {
			done(nil)
			return
		}
		done(&keyList{result.Range.Header.Revision, result.Range.Kvs})
	})
}

// list reads all keys, and tries again until that succeeds.
func (c *rescueClients) list() (found *keyList, _ error) {
	asking := false
	err := c.w.stepUntil("a list of all keys", time.Minute, func() bool {
		if found == nil && !asking {
			asking = true
			c.startList(func(l *keyList) { found, asking = l, false })
		}
		return found != nil
	})
	return found, err
}

// mayBeLost reports whether an accepted plan has named a change.
func (c *rescueClients) mayBeLost(key []byte, revision int64) bool {
	return slices.ContainsFunc(c.named, func(p *adminpb.RangeRecovery) bool {
		return rangepb.Span{Start: p.Start, End: p.End}.Contains(key) && p.KeptRevision < revision && revision <= p.LastRevision
	})
}

// check lets the writes end, and compares the keys with what was acknowledged and with the mirrors. It returns them.
func (c *rescueClients) check() (*keyList, error) {
	w := c.w
	if err := w.stepUntil("the last writes", time.Minute, func() bool { return c.inFlight == 0 }); err != nil {
		return nil, err
	}
	// A write that its client has left may still change a key, so the mirrors may need another list.
	var differs error
	for left := w.time.now + time.Minute; w.time.now < left; {
		l, err := c.list()
		if err != nil {
			return nil, err
		}
		present := map[string]int64{}
		for _, kv := range l.kvs {
			present[string(kv.Key)] = kv.ModRevision
		}
		if err := c.checkKeys(present); err != nil {
			return nil, err
		}
		until := w.time.now + rescuePatience
		err = w.stepUntil("the watchers", time.Minute, func() bool {
			if w.time.now >= c.nextWrite {
				c.nextWrite = w.time.now + rescueWritePause
				c.inform()
				differs = c.checkMirrors(present)
				return differs == nil || w.time.now >= until
			}
			return false
		})
		if err != nil || differs == nil {
			return l, err
		}
	}
	return nil, differs
}

// checkKeys fails if an acknowledged change is gone, or half of a transaction, without a plan having named it.
func (c *rescueClients) checkKeys(present map[string]int64) error {
	for _, k := range c.keys {
		put, revision := k.put, present[string(k.key)]
		if put == 0 && k.partner != nil {
			put = present[string(k.partner.key)]
		}
		var lost int64
		switch {
		case k.deleted != 0 && revision != 0:
			lost = k.deleted
		case put != 0 && !k.deleting && revision != put:
			lost = put
		default:
			continue
		}
		c.w.sightings.count(namedLoss, true)
		if !c.mayBeLost(k.key, lost) {
			return fmt.Errorf("%w: that of %q at revision %d; the key now has revision %d, and the plans were %v", errUnnamedLoss, k.key, lost, revision, c.named)
		}
	}
	return nil
}

func (c *rescueClients) checkMirrors(present map[string]int64) error {
	for _, i := range c.informers {
		if i.listed < c.floor {
			return fmt.Errorf("a watcher that listed at revision %d has not listed again after the recovery at %d (R21)", i.listed, c.floor)
		}
		if !maps.Equal(i.mirror, present) {
			return fmt.Errorf("a watcher that listed at revision %d and has come to %d has the keys %v, but the cluster has %v", i.listed, i.next-1, i.mirror, present)
		}
	}
	return nil
}

func (c *rescueClients) inform() {
	for _, i := range c.informers {
		i.step()
	}
}

// informer mirrors the keys as Kubernetes does: it lists, watches from there, and lists again only after a compaction.
type informer struct {
	c *rescueClients
	// mirror has the keys with their revisions, and is nil while a list is due. listed is the revision of the last one.
	mirror       map[string]int64
	listed, next int64
	// waitsUntil is when it gives up on the answer for a list or a watch.
	waitsUntil time.Duration
	conn       *watch.Client
	node       *simNode
	life       int
}

func (i *informer) step() {
	w := i.c.w
	switch {
	case i.conn != nil && i.node.life != i.life:
		i.conn = nil
	case i.conn != nil:
		i.take()
	case w.time.now < i.waitsUntil:
	case i.mirror == nil:
		i.waitsUntil = w.time.now + 2*rescuePatience
		i.c.startList(i.takeList)
	default:
		if n := w.pickServer(); n != nil && n.up() {
			i.waitsUntil = w.time.now + rescuePatience
			n.current(func(revision, compacted int64) { i.open(n, revision, compacted) })
		}
	}
}

func (i *informer) takeList(l *keyList) {
	if i.waitsUntil = 0; l == nil {
		return
	}
	i.mirror, i.listed, i.next = map[string]int64{}, l.revision, l.revision+1
	for _, kv := range l.kvs {
		i.mirror[string(kv.Key)] = kv.ModRevision
	}
}

func (i *informer) open(n *simNode, revision, compacted int64) {
	if revision == 0 || i.conn != nil || i.mirror == nil {
		return
	}
	i.conn, i.node, i.life = n.front().Watch.Open(), n, n.life
	i.conn.Create(watch.CreateRequest{Start: []byte{0}, End: []byte{0}, StartRevision: i.next, Current: revision, Compacted: compacted}, watch.AdmitAll)
}

// take applies what the watcher was sent. After an error it watches again from where it is.
func (i *informer) take() {
	out, err := i.conn.Next(noWait)
	if errors.Is(err, context.Canceled) {
		return
	}
	var messages []*pb.WatchResponse
	if err == nil {
		messages, err = history.Messages(patientVersions{i.node.front().Keyspace.History}, out...)
	}
	for _, m := range messages {
		for _, e := range m.Events {
			i.next = e.Kv.ModRevision + 1
			i.mirror[string(e.Kv.Key)] = e.Kv.ModRevision
			if e.Type == mvccpb.DELETE {
				delete(i.mirror, string(e.Kv.Key))
			}
		}
		if m.Canceled {
			i.c.w.sightings.count(relistedAfterRecovery, true)
			i.mirror, err = nil, mvcc.ErrCompacted
			break
		}
	}
	if err != nil {
		i.conn.Close()
		i.conn = nil
	}
}

// isNothingToRecover reports whether a plan was refused because the range has a quorum, or was merged away.
func isNothingToRecover(err error) bool {
	return status.Code(err) == codes.NotFound || strings.Contains(err.Error(), "has a quorum")
}
