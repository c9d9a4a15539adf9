package node

import (
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// bytesCodec sends bytes as they are.
type bytesCodec struct{}

func (bytesCodec) Name() string { return "proto" }

func (bytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (bytesCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// fuzzNode is a node that is sent bytes.
type fuzzNode struct {
	*Node
	conn *grpc.ClientConn
	// methods are those of etcd's services and of the admin's.
	methods []string
}

func startFuzzNode(f *testing.F) *fuzzNode {
	cfg := Config{Logger: zap.NewNop(), FS: vfs.NewMem()}
	cfg.DataDir, cfg.BcryptCost = "data", bcrypt.MinCost
	cfg.ListenClientURLs = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	cfg.EnsureDefaults()
	started, err := Start(f.Context(), cfg)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() {
		if err := started.Kill(); err != nil {
			f.Error(err)
		}
	})
	n := &fuzzNode{Node: started}
	n.conn, err = grpc.NewClient(n.ClientAddr(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(bytesCodec{})))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = n.conn.Close() }) // only its network
	for _, s := range []*grpc.ServiceDesc{&pb.KV_ServiceDesc, &pb.Watch_ServiceDesc, &pb.Lease_ServiceDesc,
		&pb.Cluster_ServiceDesc, &pb.Maintenance_ServiceDesc, &pb.Auth_ServiceDesc, &adminpb.Admin_ServiceDesc} {
		for _, m := range s.Methods {
			n.methods = append(n.methods, "/"+s.ServiceName+"/"+m.MethodName)
		}
		for _, m := range s.Streams {
			n.methods = append(n.methods, "/"+s.ServiceName+"/"+m.StreamName)
		}
	}
	slices.Sort(n.methods)
	return n
}

// seed returns the number of a method, and messages as bytes.
func (n *fuzzNode) seed(f *testing.F, method string, messages ...proto.Message) (at uint8, bs [2][]byte) {
	i := slices.Index(n.methods, method)
	if i < 0 {
		f.Fatalf("no method %s", method)
	}
	for i, m := range messages {
		var err error
		if bs[i], err = proto.Marshal(m); err != nil {
			f.Fatal(err)
		}
	}
	return uint8(i), bs
}

// call sends messages to a method and returns its answers, those of a watch until one is
// the last.
func (n *fuzzNode) call(ctx context.Context, t *testing.T, method string, messages [][]byte, last func(*pb.WatchResponse) bool) (answers [][]byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // it hangs
	defer cancel()
	stream, err := n.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range messages {
		_ = stream.SendMsg(&m) // what fails here is told by RecvMsg
	}
	_ = stream.CloseSend()
	for {
		var got []byte
		if err := stream.RecvMsg(&got); err != nil {
			return answers, err
		}
		answers = append(answers, got)
		var resp pb.WatchResponse
		if method == watchMethod && proto.Unmarshal(got, &resp) == nil && last(&resp) {
			cancel() // a watch does not end by itself
		}
	}
}

const watchMethod = "/etcdserverpb.Watch/Watch"

// unclear says whether an error is one that no client can do anything with.
func unclear(err error) bool {
	code := status.Code(err)
	if errors.Is(err, io.EOF) || code == codes.Internal && strings.Contains(err.Error(), "unmarshal") { // gRPC's own word
		return false
	}
	return code == codes.Unknown || code == codes.Internal || code == codes.DeadlineExceeded
}

// FuzzMessages sends bytes to every method of a node, of etcd's services and of
// the admin's. It answers, with a code that says something, and goes on.
func FuzzMessages(f *testing.F) {
	n := startFuzzNode(f)
	seed := func(method string, messages ...proto.Message) {
		at, bs := n.seed(f, method, messages...)
		f.Add(at, bs[0], bs[1])
	}
	const lastWatchID = 0x686177736572
	lastWatch, err := proto.Marshal(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("last"), WatchId: lastWatchID}}})
	if err != nil {
		f.Fatal(err)
	}
	for _, m := range n.methods {
		seed(m)
	}
	seed("/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte("k"), Value: []byte("v"), PrevKv: true})
	seed("/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, SortTarget: 9, Revision: -1})
	seed("/etcdserverpb.KV/RangeStream", &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Limit: 1})
	seed("/etcdserverpb.KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("a")})
	seed("/etcdserverpb.KV/Compact", &pb.CompactionRequest{Revision: 1 << 62, Physical: true})
	seed("/etcdserverpb.KV/Txn", &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("k"), Target: 9, Result: 9}},
		Failure: []*pb.RequestOp{{}, {Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{}}}},
	})
	seed("/etcdserverpb.Watch/Watch",
		&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: []byte("k"), RangeEnd: []byte{0}, StartRevision: 1, WatchId: 1 << 40, Fragment: true, Filters: []pb.WatchCreateRequest_FilterType{7}}}},
		&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	seed("/etcdserverpb.Maintenance/HashKV", &pb.HashKVRequest{Revision: 1 << 40})
	seed("/hawser.adminpb.Admin/SplitRange", &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("s")}})
	seed("/hawser.adminpb.Admin/SplitRange", &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: 1 << 63}})
	seed("/hawser.adminpb.Admin/DescribeRange", &adminpb.DescribeRangeRequest{RangeId: 1})
	f.Fuzz(func(t *testing.T, method uint8, first, second []byte) {
		name := n.methods[int(method)%len(n.methods)]
		messages := [][]byte{first}
		if name == watchMethod {
			messages = append(messages, second, lastWatch)
		}
		_, err := n.call(t.Context(), t, name, messages, func(r *pb.WatchResponse) bool { return r.WatchId == lastWatchID })
		if unclear(err) {
			t.Errorf("%s: %v", name, err)
		}
	})
}
