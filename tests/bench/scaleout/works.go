package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// work is a kind of load, and the conditions under which it runs.
type work struct {
	request func(*client, context.Context) error
	// watched gives each key a watcher. grows starts with three members, and capsDisk caps disks in place of links.
	watched, grows, capsDisk bool
	// changes: after a third of the run, the members are added or the hot keys move.
	changes bool
	// prepared: an operator splits the keys and rebalances before the load begins.
	prepared bool
}

var works = map[string]work{
	"puts":     {request: (*client).putAny},
	"guarded":  {request: (*client).putGuarded, watched: true},
	"gets":     {request: (*client).get},
	"txns":     {request: (*client).putTwo},
	"grow":     {request: (*client).putAny, grows: true, changes: true},
	"prepared": {request: (*client).putAny, prepared: true},
	"disk":     {request: (*client).putAny, capsDisk: true},
	"skewed":   {request: (*client).putSkewed},
	"moving":   {request: (*client).putHot, changes: true},
}

// client has one request in flight.
type client struct {
	*load
	kv     pb.KVClient
	index  int
	source *rand.ChaCha8
	random *rand.Rand
	// revisions has the mod revision of the keys that it has updated.
	revisions map[int]int64
}

func (l *load) newClient(index int, kv pb.KVClient) *client {
	source := rand.NewChaCha8([32]byte{byte(index), byte(index >> 8)})
	return &client{load: l, kv: kv, index: index, source: source, random: rand.New(source), revisions: map[int]int64{}}
}

func key(i int) []byte { return fmt.Appendf(nil, "key/%08d", i) }

func (c *client) value() []byte {
	value := make([]byte, c.valueBytes)
	_, _ = c.source.Read(value) // never fails
	return value
}

func (c *client) put(ctx context.Context, i int) error {
	_, err := c.kv.Put(ctx, &pb.PutRequest{Key: key(i), Value: c.value()})
	return err
}

func (c *client) putAny(ctx context.Context) error { return c.put(ctx, c.random.IntN(c.keys)) }

// putSkewed sends half of the puts to the first eighth of the keys, and a tenth to the first thousandth.
func (c *client) putSkewed(ctx context.Context) error {
	x := c.random.Float64()
	return c.put(ctx, int(x*x*x*float64(c.keys)))
}

// putHot writes the first fifth of the keys, and after the change the last.
func (c *client) putHot(ctx context.Context) error {
	i := c.random.IntN(c.keys / 5)
	if c.changed.Load() {
		i = c.keys - 1 - i
	}
	return c.put(ctx, i)
}

// putTwo writes a key of each half in one transaction.
func (c *client) putTwo(ctx context.Context) error {
	half := c.keys / 2
	_, err := c.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		harness.PutOp(key(c.random.IntN(half)), c.value()), harness.PutOp(key(half+c.random.IntN(half)), c.value()),
	}})
	return err
}

// putGuarded updates one of the client's own keys, so a compare fails only after an ambiguous result.
func (c *client) putGuarded(ctx context.Context) error {
	i := c.random.IntN(c.keys/c.allClients)*c.allClients + c.index
	revision, known := c.revisions[i]
	if !known {
		revision = c.filled[i]
	}
	resp, err := c.kv.Txn(ctx, harness.GuardedPut(key(i), c.value(), revision))
	if err != nil {
		return err
	}
	if resp.Succeeded {
		c.revisions[i] = resp.Header.Revision
		return nil
	}
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		c.revisions[i] = kv.ModRevision
	}
	return errors.New("a compare failed")
}

func (c *client) get(ctx context.Context) error {
	resp, err := c.kv.Range(ctx, &pb.RangeRequest{Key: key(c.random.IntN(c.keys))})
	if err == nil && (len(resp.Kvs) != 1 || len(resp.Kvs[0].Value) != c.valueBytes) {
		return errors.New("a get returned no value")
	}
	return err
}
