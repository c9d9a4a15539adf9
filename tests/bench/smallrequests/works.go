package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// work is a kind of load.
type work struct {
	name       string
	request    func(*client, context.Context) error
	valueBytes int
	// watchers is how many clients watch all keys, with their previous values.
	watchers int
}

var works = []work{
	{name: "puts", request: (*client).put, valueBytes: 256},
	{name: "updates", request: (*client).update, valueBytes: 2048, watchers: 3},
	{name: "txns", request: (*client).putTwo, valueBytes: 256},
	{name: "gets", request: (*client).get, valueBytes: 256},
}

func parseWorks(list string) (chosen []work, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(works, func(w work) bool { return w.name == name })
		if i < 0 {
			return nil, fmt.Errorf("-works: no work is named %q", name)
		}
		chosen = append(chosen, works[i])
	}
	return chosen, nil
}

// errConflict is the result of an update whose key another client has written meanwhile.
var errConflict = errors.New("the compare failed")

// client has one request in flight.
type client struct {
	kv               pb.KVClient
	keys, valueBytes int
	source           *rand.ChaCha8
	random           *rand.Rand
}

func newClient(seed int, kv pb.KVClient, keys, valueBytes int) *client {
	source := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)})
	return &client{kv: kv, keys: keys, valueBytes: valueBytes, source: source, random: rand.New(source)}
}

func key(i int) []byte { return fmt.Appendf(nil, "key/%08d", i) }

func (c *client) anyKey() []byte { return key(c.random.IntN(c.keys)) }

func (c *client) value() []byte {
	value := make([]byte, c.valueBytes)
	_, _ = c.source.Read(value) // never fails
	return value
}

func (c *client) put(ctx context.Context) error {
	_, err := c.kv.Put(ctx, &pb.PutRequest{Key: c.anyKey(), Value: c.value()})
	return err
}

// putTwo writes two different keys in one transaction.
func (c *client) putTwo(ctx context.Context) error {
	first := c.random.IntN(c.keys)
	second := (first + 1 + c.random.IntN(c.keys-1)) % c.keys
	_, err := c.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{harness.PutOp(key(first), c.value()), harness.PutOp(key(second), c.value())}})
	return err
}

func (c *client) get(ctx context.Context) error {
	_, err := c.modRevision(ctx, c.anyKey())
	return err
}

func (c *client) modRevision(ctx context.Context, key []byte) (int64, error) {
	resp, err := c.kv.Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return 0, err
	}
	if len(resp.Kvs) != 1 || len(resp.Kvs[0].Value) != c.valueBytes {
		return 0, errors.New("a get returned no value")
	}
	return resp.Kvs[0].ModRevision, nil
}

// update gets a key, and puts it unless it has changed, as Kubernetes does.
func (c *client) update(ctx context.Context) error {
	key := c.anyKey()
	revision, err := c.modRevision(ctx, key)
	if err != nil {
		return err
	}
	resp, err := c.kv.Txn(ctx, harness.GuardedPut(key, c.value(), revision))
	if err == nil && !resp.Succeeded {
		return errConflict
	}
	return err
}
