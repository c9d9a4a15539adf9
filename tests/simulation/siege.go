package simulation

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	siegeClients = 40
	siegePause   = 300 * time.Millisecond
	// siegeSilence is how long a call to a silent leader stays without an answer.
	siegeSilence = 3 * time.Second
)

// siege has many clients retry a transaction of a healthy key and a lost one throughout an outage.
// The probers write the healthy key, which must not wait for those transactions (promise 3).
type siege struct {
	o          *outage
	kept, lost []byte
	server     *simNode
	clients    []*simClient
	// silent: the requests for the lost key's latch are lost, and not rejected.
	silent bool
	// firstLost is when the first of those requests was lost, by range. A split can give the key another.
	firstLost map[uint64]time.Duration
}

// besiege may begin a siege, just before the outage. With little memory its requests would fill admission, which only the
// gRPC handlers leave while they wait.
func (o *outage) besiege() error {
	w := o.w
	kept, lost := o.divideKeys()
	servers := slices.DeleteFunc(slices.Concat(w.remaining(), w.proxies), func(n *simNode) bool {
		return o.isLost(n) || n == o.absent || !n.up() || n.front().Router.Directory() == nil
	})
	if len(kept) == 0 || len(lost) == 0 || len(servers) == 0 || w.opt.Memory > 0 || w.rng.IntN(4) == 0 {
		return nil
	}
	s := &siege{
		o: o, server: servers[w.rng.IntN(len(servers))], silent: w.rng.IntN(4) > 0, firstLost: map[uint64]time.Duration{},
		kept: fmt.Appendf(nil, "%s/siege", kept[0]), lost: fmt.Appendf(nil, "%s/siege", lost[len(lost)-1]),
	}
	for _, d := range o.directory() { // The queue for the healthy key lasts only if its leader does.
		if !d.Span().Contains(s.kept) {
			continue
		}
		live := o.liveVoters(d)
		if !o.hasQuorum(d) { // A boundary lies between the kept key and its suffix.
			return nil
		}
		w.gatherLeader(d.RangeId, live[w.rng.IntN(len(live))])
	}
	o.siege = s
	w.stats.Sightings[besiegedKey]++
	for range siegeClients {
		c := w.addClient()
		c.server, s.clients = s.server, append(s.clients, c)
	}
	s.queue()
	w.time.after(siegePause, s.retry)
	return w.stepFor(siegePause)
}

// queue keeps all clients busy until the outage begins, so that it finds them queued for the healthy key.
func (s *siege) queue() {
	for _, c := range s.clients {
		if c.op == nil && s.server.up() {
			s.send(c)
		}
	}
	if w := s.o.w; w.outage == nil && s.o.siege == s {
		w.time.after(deposalPace, s.queue)
	}
}

func (s *siege) send(c *simClient) {
	c.begin(&history.Op{Client: c.id, Txn: &pb.TxnRequest{Success: []*pb.RequestOp{putRequest(s.kept, c.value(), 0), putRequest(s.lost, c.value(), 0)}}})
}

// retry has one client reach its deadline and begin again, until the siege is over.
func (s *siege) retry() {
	w := s.o.w
	if s.o.siege != s {
		return
	}
	w.time.after(siegePause, s.retry)
	c := s.clients[w.rng.IntN(len(s.clients))]
	if c.op != nil {
		c.leave()
		w.left++
		c.end(history.Unknown, nil, errors.New("the client left"))
	}
	if s.server.up() {
		s.send(c)
	}
}

// swallows reports whether a server's request for a latch is lost. It then fails much later. Such requests
// must stop, because the transactions wait apart. The deadline counts from the first, which may be the
// server's first sign of the outage.
func (o *outage) swallows(n *simNode, rangeID uint64, spans []mvcc.Access, done func(rangepb.LatchAnswer)) bool {
	if o == nil || o.siege == nil || !o.siege.silent || len(spans) != 1 || !bytes.Equal(spans[0].Start, o.siege.lost) {
		return false
	}
	if !slices.ContainsFunc(o.directory(), func(d *rangepb.RangeDescriptor) bool {
		return d.RangeId == rangeID && !o.hasQuorum(d) && len(d.Voters()) == len(d.Replicas)
	}) {
		return false // a change of replicas has kept its quorum
	}
	o.siege.firstLost[rangeID] = cmp.Or(o.siege.firstLost[rangeID], n.w.time.now)
	if since := n.w.time.now - o.siege.firstLost[rangeID]; since > outageSettled {
		n.w.failed(fmt.Errorf("after %v, server %d still takes latches for a transaction of the lost range %d", since, n.index, rangeID))
	}
	n.after(siegeSilence, func() { done(rangepb.LatchAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped, RangeID: rangeID}}) })
	return true
}
