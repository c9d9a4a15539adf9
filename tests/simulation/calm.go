package simulation

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// syncTakes is how long the disks of a calm world take for a sync.
const syncTakes = 2 * time.Millisecond

// calm is a world in which nothing fails and nodes work as soon as there is something to
// do, so that its time says how long clients wait: for the network and the disks, and for
// what the nodes make them wait.
type calm struct {
	*world
	probes []*probe
	// syncing workers wait for their disk, by node and worker.
	syncing map[[2]int]bool
}

// newCalm returns a world whose messages take a millisecond.
func newCalm(seed uint64, nodes int) (*calm, error) {
	return newCalmOf(Options{Seed: seed, Nodes: nodes})
}

func newCalmOf(opt Options) (*calm, error) {
	opt.Shards, opt.Drift, opt.Network = 2, 10, NetworkOptions{MinDelay: time.Millisecond, MaxDelay: time.Millisecond}
	w, err := newWorld(opt)
	if err != nil {
		return nil, err
	}
	return &calm{world: w, syncing: map[[2]int]bool{}}, nil
}

// pass lets time pass.
func (c *calm) pass(d time.Duration) error {
	until := c.time.now + d
	c.time.after(d, func() {})
	for c.time.now < until {
		for _, n := range c.nodes {
			if err := c.work(n); err != nil {
				return err
			}
		}
		c.time.fire()
		if c.fail != nil {
			return c.fail
		}
	}
	return nil
}

// until lets time pass until done, which must be within a limit.
func (c *calm) until(what string, limit time.Duration, done func() bool) error {
	for began := c.time.now; !done(); {
		if c.time.now-began > limit {
			return fmt.Errorf("%s takes more than %v: %s", what, limit, c.pending())
		}
		if err := c.pass(time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// work has all workers of a node do what there is to do.
func (c *calm) work(n *simNode) error {
	for again := true; again && !n.down; {
		again = false
		for shard := range n.core.Store.Workers() {
			worked, err := n.runRound(shard)
			if err != nil {
				return err
			}
			if worked {
				again = true
				c.sync(n, shard)
			}
		}
	}
	return nil
}

// sync has the disk do a worker's syncs, one after the other.
func (c *calm) sync(n *simNode, shard int) {
	at := [2]int{n.index, shard}
	if c.syncing[at] {
		return
	}
	c.syncing[at] = true
	life := n.life
	c.time.after(syncTakes, func() {
		c.syncing[at] = false
		if n.life != life || n.down {
			return
		}
		synced, err := n.core.Store.SyncNext(shard)
		if err != nil {
			c.failed(err)
		} else if synced {
			c.sync(n, shard)
		}
	})
}

// probe is a client that always waits for one write, or transaction, on a node. A probe
// measures how long.
type probe struct {
	c    *calm
	node *simNode
	keys []string
	// answered requests, the longest time that one took, and errors.
	answered int
	longest  time.Duration
	errors   []error
	done     bool
}

// probe has a client write to keys, all of them at once, over a node.
func (c *calm) probe(n *simNode, keys ...string) {
	p := &probe{c: c, node: n, keys: keys}
	c.probes = append(c.probes, p)
	p.next()
}

func (p *probe) next() {
	if p.done || p.node.down {
		return
	}
	began := p.c.time.now
	req := &mvcc.Request{}
	if len(p.keys) == 1 {
		req.Put = &pb.PutRequest{Key: []byte(p.keys[0]), Value: fmt.Appendf(nil, "%d", p.answered)}
	} else {
		req.Txn = &pb.TxnRequest{}
		for _, k := range p.keys {
			req.Txn.Success = append(req.Txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
				RequestPut: &pb.PutRequest{Key: []byte(k), Value: fmt.Appendf(nil, "%d", p.answered)}}})
		}
	}
	life := p.node.life
	p.node.core.Router.Start(req, func(f func()) { f() }, func(_ *mvcc.Result, err error) {
		if p.node.life != life {
			return
		}
		p.answered++
		p.longest = max(p.longest, p.c.time.now-began)
		if err != nil {
			p.errors = append(p.errors, fmt.Errorf("%v over node %d: %w", p.keys, p.node.index, err))
		}
		p.c.time.after(time.Millisecond, p.next)
	})
}

// felt returns the longest time that a request took since the last call, and the errors.
func (c *calm) felt() (longest time.Duration, answered int, errs []error) {
	for _, p := range c.probes {
		longest = max(longest, p.longest)
		errs = append(errs, p.errors...)
		answered += p.answered
		p.longest, p.errors, p.answered = 0, nil, 0
	}
	return longest, answered, errs
}

// leaders returns the index of the node that leads each range, of those that have a
// leader.
func (c *calm) leaders() map[uint64]int {
	led, terms := map[uint64]int{}, map[uint64]uint64{}
	for _, n := range c.nodes {
		if n.down {
			continue
		}
		for _, l := range n.core.Ranges.Leads() {
			if l.Term > terms[l.RangeId] {
				led[l.RangeId], terms[l.RangeId] = n.index, l.Term
			}
		}
	}
	return led
}
