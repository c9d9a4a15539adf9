package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/guard"
)

// AddOns are what a node adds to etcd's API, such as following, tenants and their moves. Each list is in the order in
// which a call passes it. cmd/node/gates.go has a node's lists.
type AddOns struct {
	// Withhold returns an error if a client may see none of the cluster's data. It is asked before each call, before
	// each message that a stream sends, and with an empty method for the web console.
	Withhold Check
	// UnaryChecks and StreamChecks may reject a call of any service, before its user's rate limit counts it.
	UnaryChecks, StreamChecks []Check

	// These are the whole way of each kind of call of the KV service. They include this package's own gates (gates.go),
	// and end with Execute, ExecuteStream or ExecuteCompaction. Write has every put, delete and transaction that may
	// change a key, an import's too.
	Write, Read, RangeStream, Compaction []KeyGate

	// These come before the handlers of other calls. Renewals pass one by one, so that their streams outlast any change.
	Lease      []LeaseGate
	Renewal    []RenewalGate
	AuthChange []AuthChangeGate
	Login      []LoginGate
	Snapshot   []SnapshotGate

	Status []StatusAmender
	// Watch wraps each Watch stream.
	Watch func(WatchStream) WatchStream

	// Tenants and Backups are those of admin.Config. Follow wraps the admin service's own, and Departures is served beside it.
	Tenants    admin.Tenants
	Backups    func(context.Context) (_ admin.Backups, clusterID uint64, _ error)
	Follow     func(adminpb.FollowServer) adminpb.FollowServer
	Departures adminpb.TenantDeparturesServer
}

// A Check returns the gRPC status with which a call of a method is rejected, or nil.
type Check func(ctx context.Context, method string) error

// firstRejection returns the error of the first check that has one.
func firstRejection(ctx context.Context, method string, checks []Check) error {
	for _, check := range checks {
		if err := check(ctx, method); err != nil {
			return err
		}
	}
	return nil
}

// A StatusAmender changes the status that a caller gets, once that has its sizes and its header.
type StatusAmender func(context.Context, *guard.Caller, *pb.StatusResponse) error

// A Handler answers a call.
type Handler[Call, Answer any] func(context.Context, Call) (Answer, error)

// A Gate answers a call itself, or passes it on to next, perhaps repeatedly.
type Gate[Call, Answer any] func(ctx context.Context, call Call, next Handler[Call, Answer]) (Answer, error)

// The gates of each kind of call, and the handlers to which they pass it. A renewal is the id of a lease, and the
// answer to a login is a token.
type (
	LeaseGate    = Gate[LeaseCall, Response]
	LeaseHandler = Handler[LeaseCall, Response]

	RenewalGate    = Gate[int64, *pb.LeaseKeepAliveResponse]
	RenewalHandler = Handler[int64, *pb.LeaseKeepAliveResponse]

	AuthChangeGate    = Gate[*placementpb.AuthChange, *pb.ResponseHeader]
	AuthChangeHandler = Handler[*placementpb.AuthChange, *pb.ResponseHeader]

	LoginGate    = Gate[Login, string]
	LoginHandler = Handler[Login, string]

	SnapshotGate    = Gate[SnapshotCall, struct{}]
	SnapshotHandler = Handler[SnapshotCall, struct{}]
)

// behind returns a handler whose calls pass the gates, and then reach last.
func behind[Call, Answer any](gates []Gate[Call, Answer], last Handler[Call, Answer]) Handler[Call, Answer] {
	if len(gates) == 0 {
		return last
	}
	first, next := gates[0], behind(gates[1:], last)
	return func(ctx context.Context, call Call) (Answer, error) { return first(ctx, call, next) }
}

// Response is a response of etcd's API.
type Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}
