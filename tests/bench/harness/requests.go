package harness

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/fields"
)

// Key spreads keys over Namespaces prefixes, which all lie between FirstKey and EndKey.
const (
	Namespaces       = 1000
	FirstKey, EndKey = "/registry/pods/", "/registry/pods0"
)

// Namespace returns the prefix of the ith key.
func Namespace(i int) []byte {
	return fmt.Appendf(make([]byte, 0, 48), FirstKey+"ns-%04d/", i%Namespaces)
}

// Key returns the ith key. Successive keys are in successive namespaces.
func Key(i int) []byte { return fmt.Appendf(Namespace(i), "pod-%09d", i) }

// EvenSplits returns the keys that divide the namespaces into a number of ranges.
func EvenSplits(ranges int) (splits [][]byte) {
	for i := 1; i < ranges; i++ {
		splits = append(splits, Namespace(i*Namespaces/ranges))
	}
	return splits
}

// noise is large, so that values in one block, or successive values of a key, rarely overlap.
var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 32<<20)
	_, _ = rand.Read(b) // It never fails.
	return b
})

// Value returns bytes that do not compress. The caller must not change them.
func Value(size int) []byte { return noise()[mathrand.IntN(len(noise())-size):][:size] }

// PutOp is a put in a transaction.
func PutOp(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

// GetOp is a get in a transaction.
func GetOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
}

// GuardedPut is a Kubernetes update: it puts a key that has a mod revision, and otherwise gets it.
func GuardedPut(key, value []byte, revision int64) *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
		Success: []*pb.RequestOp{PutOp(key, value)},
		Failure: []*pb.RequestOp{GetOp(key)},
	}
}

// Put gives a key a Value of a size.
func Put(ctx context.Context, conn *grpc.ClientConn, key []byte, size int) error {
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key, Value: Value(size)})
	return err
}

// PutTwo is Put for two keys in one transaction.
func PutTwo(ctx context.Context, conn *grpc.ClientConn, first, second []byte, size int) error {
	_, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{PutOp(first, Value(size)), PutOp(second, Value(size))}})
	return err
}

// Get reads a key that must exist, and returns its mod revision.
func Get(ctx context.Context, conn *grpc.ClientConn, key []byte) (int64, error) {
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return 0, err
	}
	if len(resp.Kvs) != 1 {
		return 0, fmt.Errorf("%s is missing", key)
	}
	return resp.Kvs[0].ModRevision, nil
}

// StreamKeys reads an interval with RangeStream, and checks its number of keys. It decodes none, to leave the CPU to the server.
func StreamKeys(ctx context.Context, conn *grpc.ClientConn, first, end string, keys int) error {
	counter := new(keyCounter)
	stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte(first), RangeEnd: []byte(end)}, grpc.ForceCodecV2(counter))
	for err == nil {
		_, err = stream.Recv()
	}
	if !errors.Is(err, io.EOF) || counter.keys != keys {
		return fmt.Errorf("the stream has %d of %d keys: %w", counter.keys, keys, err)
	}
	return nil
}

// keyCounter is a codec that only counts the keys of a RangeStream.
type keyCounter struct {
	keys  int
	chunk []byte
}

func (*keyCounter) Name() string { return "proto" }

func (*keyCounter) Marshal(request any) (mem.BufferSlice, error) {
	encoded, err := proto.Marshal(request.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(encoded)}, err
}

func (c *keyCounter) Unmarshal(data mem.BufferSlice, _ any) error {
	const kvs = 2<<3 | fields.BytesField
	c.chunk = slices.Grow(c.chunk[:0], data.Len())[:data.Len()]
	data.CopyTo(c.chunk)
	chunk := c.chunk
	_, _, response := fields.NextField(&chunk)
	for len(response) > 0 {
		if tag, _, _ := fields.NextField(&response); tag == kvs {
			c.keys++
		}
	}
	return nil
}

// Revision returns the current revision.
func Revision(ctx context.Context, conn *grpc.ClientConn) (int64, error) {
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(FirstKey)})
	return resp.GetHeader().GetRevision(), err
}

// Commit repeats a transaction while the server rejects it for overload.
func Commit(ctx context.Context, conn *grpc.ClientConn, txn *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	for {
		resp, err := pb.NewKVClient(conn).Txn(ctx, txn, options...)
		if !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			return resp, err
		}
		if err := Pause(ctx, 100*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// Fill stores n keys in transactions of up to 100 keys and 128 KiB, and returns the revision of each.
// value must return values of the given size.
func Fill(ctx context.Context, p Pool, n int, key func(i int) []byte, size int, value func(size int) []byte) ([]int64, error) {
	const clients = 16
	batch := min(100, max(1, 128<<10/size))
	revisions := make([]int64, n)
	return revisions, Each(ctx, clients, (n+batch-1)/batch, func(ctx context.Context, client, nth int) error {
		first, end := nth*batch, min(n, (nth+1)*batch)
		txn := &pb.TxnRequest{}
		for i := first; i < end; i++ {
			txn.Success = append(txn.Success, PutOp(key(i), value(size)))
		}
		resp, err := Commit(ctx, p.Conn(client), txn)
		if err != nil {
			return fmt.Errorf("fill: %w", err)
		}
		for i := first; i < end; i++ {
			revisions[i] = resp.Header.Revision
		}
		return nil
	})
}

// WatchAll watches all of Key after a revision, with previous values, as an apiserver does. It passes the number of
// events in each response to got, and returns the error that ends the stream.
func WatchAll(ctx context.Context, conn *grpc.ClientConn, after int64, got func(events int)) error {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte(FirstKey), RangeEnd: []byte(EndKey), StartRevision: after + 1, PrevKv: true, ProgressNotify: true}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv has the reason
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.Canceled {
			return errors.New("the server cancelled a watcher")
		}
		got(len(resp.Events))
	}
}
