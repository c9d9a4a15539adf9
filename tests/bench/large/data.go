package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// The keys are in directories at random places. One transaction creates each.
const (
	dataPrefix    = "/data/"
	dataEnd       = "/data0"
	directoryKeys = 100
	valueBytes    = 100
	loadClients   = 16
	// The load's rate is measured in loadParts parts. The old revision is that after oldParts of them.
	loadParts = 10
	oldParts  = 7
)

// moment is a revision with the number of keys that it has.
type moment struct{ revision, keys int64 }

func keyOf(n int) []byte   { return appendKey(make([]byte, 0, 32), n) }
func valueOf(n int) []byte { return appendValue(make([]byte, 0, valueBytes), n) }

// appendKey appends key n. Its directory is a bijective hash of n / directoryKeys.
func appendKey(key []byte, n int) []byte {
	place := uint64(n/directoryKeys + 1)
	for range 2 {
		place *= 0x9e3779b97f4a7c15
		place ^= place >> 32
	}
	key = append(key, dataPrefix...)
	key = hex.AppendEncode(key, binary.BigEndian.AppendUint64(make([]byte, 0, 8), place))
	return append(key, '/', '0'+byte(n/10%10), '0'+byte(n%10))
}

// appendValue appends the value of key n: that number, 40 random bytes, and zeros.
func appendValue(value []byte, n int) []byte {
	end := len(value) + valueBytes
	value = binary.BigEndian.AppendUint64(value, uint64(n))
	random := rand.NewPCG(uint64(n), 0)
	for range 5 {
		value = binary.BigEndian.AppendUint64(value, random.Uint64())
	}
	return append(value, make([]byte, end-len(value))...)
}

// isLoaded reports whether a pair is one of a load of so many keys.
func isLoaded(kv *mvccpb.KeyValue, keys int) bool {
	if len(kv.Value) != valueBytes {
		return false
	}
	n := binary.BigEndian.Uint64(kv.Value)
	return n < uint64(keys) && bytes.Equal(kv.Key, keyOf(int(n))) && bytes.Equal(kv.Value, valueOf(int(n)))
}

func (s *store) load(ctx context.Context) (string, error) {
	partKeys := s.keys / loadParts
	var parts []string
	for part := range loadParts {
		elapsed, cpu, err := s.timed(func() error { return s.loadKeys(ctx, part*partKeys, partKeys) })
		if err != nil {
			return "", err
		}
		parts = append(parts, fmt.Sprintf("%.0f keys/s at %v of CPU", float64(partKeys)/elapsed.Seconds(), cpu/time.Duration(partKeys)))
		fmt.Fprintf(os.Stderr, "loaded %d keys: %s\n", (part+1)*partKeys, parts[part])
		if part+1 == oldParts {
			s.old = moment{revision: s.newestRevision, keys: int64(oldParts * partKeys)}
		}
	}
	return fmt.Sprintf("First tenth %s; last %s; %d rejected; %d MB on disk",
		parts[0], parts[loadParts-1], s.rejections.Load(), s.first.DiskBytes()/1e6), nil
}

// loadCodec leaves the CPU to the server: protobuf's reflection would take a quarter of it.
type loadCodec struct{}

func (loadCodec) Name() string                  { return "proto" }
func (loadCodec) Marshal(v any) ([]byte, error) { return wire.Marshal(v.(proto.Message)) }

// Unmarshal decodes only the first field of a transaction's response, which is its header.
func (loadCodec) Unmarshal(b []byte, v any) error {
	if _, ok := v.(*pb.TxnResponse); ok {
		_, _, size := protowire.ConsumeField(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		b = b[:size]
	}
	return wire.Unmarshal(b, v.(proto.Message))
}

func (s *store) loadKeys(ctx context.Context, from, keys int) error {
	var mu sync.Mutex
	var reused [loadClients][directoryKeys]*pb.RequestOp
	return harness.Each(ctx, loadClients, keys/directoryKeys, func(ctx context.Context, client, directory int) error {
		puts := reused[client][:]
		for i := range puts {
			if puts[i] == nil {
				puts[i] = harness.PutOp(nil, nil)
			}
			n := from + directory*directoryKeys + i
			put := puts[i].GetRequestPut()
			put.Key = appendKey(put.Key[:0], n)
			put.Value = appendValue(put.Value[:0], n)
		}
		response, err := s.commit(ctx, &pb.TxnRequest{Success: puts})
		mu.Lock()
		defer mu.Unlock()
		s.newestRevision = max(s.newestRevision, response.GetHeader().GetRevision())
		return err
	})
}

// commit repeats a transaction of the load while the member rejects it for overload.
func (s *store) commit(ctx context.Context, txn *pb.TxnRequest) (*pb.TxnResponse, error) {
	for {
		response, err := s.kv.Txn(ctx, txn, grpc.ForceCodec(loadCodec{}))
		if !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			return response, err
		}
		s.rejections.Add(1)
		if err := harness.Pause(ctx, 100*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// verify checks that the newest member has exactly the loaded keys and values. It reads 256 prefixes,
// because etcd counts the rest of the interval for each page.
func (s *store) verify(ctx context.Context) (string, error) {
	const readers = 3
	members := s.cluster.Members
	conns, err := s.cluster.Connect(members[len(members)-1:], 1)
	if err != nil {
		return "", err
	}
	var found [256]int
	err = harness.Each(ctx, readers, len(found), func(ctx context.Context, _, i int) (err error) {
		found[i], err = s.verifyPrefix(ctx, pb.NewKVClient(conns[0]), fmt.Sprintf("%s%02x", dataPrefix, i))
		return err
	})
	total := 0
	for _, keys := range found {
		total += keys
	}
	if err == nil && total != s.keys {
		err = fmt.Errorf("found %d of %d keys", total, s.keys)
	}
	return fmt.Sprintf("All %d keys are right", total), err
}

func (s *store) verifyPrefix(ctx context.Context, kv pb.KVClient, prefix string) (keys int, _ error) {
	previous := []byte(prefix)
	for {
		page, err := kv.Range(ctx, &pb.RangeRequest{Key: append(bytes.Clone(previous), 0), RangeEnd: []byte(prefix + "\xff"), Limit: 10_000}, grpc.ForceCodec(loadCodec{}))
		if err != nil {
			return keys, err
		}
		for _, pair := range page.Kvs {
			if bytes.Compare(pair.Key, previous) <= 0 || !isLoaded(pair, s.keys) {
				return keys, fmt.Errorf("after %q comes %q with the value %x", previous, pair.Key, pair.Value)
			}
			previous = pair.Key
		}
		keys += len(page.Kvs)
		if !page.More {
			return keys, nil
		}
	}
}
