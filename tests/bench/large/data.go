package large

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// The keys are in directories at random places. One transaction creates each.
const (
	dataPrefix    = "/data/"
	directoryKeys = 100
	smallBytes    = 100
	loadClients   = 16
	// The rate of the load is measured in loadParts parts.
	loadParts = 10
)

func keyOf(n int) []byte   { return appendKey(make([]byte, 0, 32), n) }
func valueOf(n int) []byte { return appendValue(make([]byte, 0, smallBytes), n, smallBytes) }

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

// appendValue appends the value of key n: that number, random bytes for two fifths of the size, and zeros.
func appendValue(value []byte, n, size int) []byte {
	end := len(value) + size
	value = binary.BigEndian.AppendUint64(value, uint64(n))
	random := rand.NewPCG(uint64(n), 0)
	for range size * 2 / 5 / 8 {
		value = binary.BigEndian.AppendUint64(value, random.Uint64())
	}
	return append(value, make([]byte, end-len(value))...)
}

// isLoaded reports whether a pair is one of a load of so many keys.
func isLoaded(kv *mvccpb.KeyValue, keys int) bool {
	if len(kv.Value) != smallBytes {
		return false
	}
	n := binary.BigEndian.Uint64(kv.Value)
	return n < uint64(keys) && bytes.Equal(kv.Key, keyOf(int(n))) && bytes.Equal(kv.Value, valueOf(int(n)))
}

// load stores all keys, and records the rate of the first and of the last part, and the size of the store.
func (s *store) load(ctx context.Context) error {
	partKeys := s.Keys / loadParts
	var rates []float64
	for part := range loadParts {
		began := time.Now()
		if err := loadKeys(ctx, s.cluster.Pool, part*partKeys, partKeys, smallBytes); err != nil {
			return err
		}
		rates = append(rates, float64(partKeys)/time.Since(began).Seconds())
	}
	s.compare("Keys loaded, in the first tenth", rates[0], harness.PerSecond)
	s.compare("Keys loaded, in the last tenth", rates[loadParts-1], harness.PerSecond)
	s.compare("Disk space", float64(s.cluster.Members[0].DiskBytes())/1e6, harness.MB)
	return nil
}

// loadCodec leaves the CPU to the server: it decodes little of a response.
type loadCodec struct{}

func (loadCodec) Name() string                  { return "proto" }
func (loadCodec) Marshal(v any) ([]byte, error) { return proto.Marshal(v.(proto.Message)) }

// Unmarshal decodes only the first field of a transaction's response, which is its header.
func (loadCodec) Unmarshal(b []byte, v any) error {
	if _, ok := v.(*pb.TxnResponse); ok {
		_, _, size := protowire.ConsumeField(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		b = b[:size]
	}
	return proto.Unmarshal(b, v.(proto.Message))
}

// loadKeys puts some consecutive keys, with a transaction for each directory.
func loadKeys(ctx context.Context, conns harness.Pool, from, keys, valueBytes int) error {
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
			put.Value = appendValue(put.Value[:0], n, valueBytes)
		}
		_, err := harness.Commit(ctx, conns.Conn(client), &pb.TxnRequest{Success: puts}, grpc.ForceCodec(loadCodec{}))
		return err
	})
}

// verify checks that the newest member has exactly the loaded keys and values. It reads 256 prefixes,
// because etcd counts the rest of the interval for each page.
func (s *store) verify(ctx context.Context) error {
	const readers = 3
	members := s.cluster.Members
	conns, err := s.cluster.Connect(members[len(members)-1:], 1)
	if err != nil {
		return err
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
	if err == nil && total != s.Keys {
		err = fmt.Errorf("found %d of %d keys", total, s.Keys)
	}
	return err
}

func (s *store) verifyPrefix(ctx context.Context, kv pb.KVClient, prefix string) (keys int, _ error) {
	previous := []byte(prefix)
	for {
		page, err := kv.Range(ctx, &pb.RangeRequest{Key: append(bytes.Clone(previous), 0), RangeEnd: []byte(prefix + "\xff"), Limit: 10_000}, grpc.ForceCodec(loadCodec{}))
		if err != nil {
			return keys, err
		}
		for _, pair := range page.Kvs {
			if bytes.Compare(pair.Key, previous) <= 0 || !isLoaded(pair, s.Keys) {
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
