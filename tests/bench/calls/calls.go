package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// step is what a client repeats: one call, or a few that undo each other.
type step func() error

// preparation returns a client's step. Streams that it opens end with ctx.
type preparation func(ctx context.Context, c client) (step, error)

type call struct {
	name    string
	prepare preparation
	// maxClients is 0 for a call that all clients make.
	maxClients int
	asRoot     bool
	// notVia are the interfaces that lack the call.
	notVia []string
	// pastEtcdProxy is set if etcd's proxy does not pass the call on. etcd's member then gets it directly.
	pastEtcdProxy bool
}

var (
	// A proxy's pages describe the proxy, and those of the other interfaces are the same.
	onlyHTTP   = []string{viaGRPC, viaProxy}
	onlyMember = []string{viaProxy}
	onlyGRPC   = []string{viaJSON}
	onlyLogin  = []string{viaGRPC, viaJSON, viaProxy}
)

// calls are in the order in which they run. Those whose cost depends on the store come before the writes, which leave the two
// stores with different sizes. AuthEnable, AuthDisable, Downgrade and the other changes of members cannot be repeated
// quickly on one member of etcd, and UserChangePassword costs the same hash as Authenticate.
var calls = []call{
	{name: "health", prepare: page("/health"), notVia: onlyHTTP},
	{name: "livez", prepare: page("/livez"), notVia: onlyHTTP},
	{name: "readyz", prepare: page("/readyz"), notVia: onlyHTTP},
	{name: "version", prepare: page("/version"), notVia: onlyHTTP},
	{name: "status", prepare: same[pb.StatusResponse](pb.Maintenance_Status_FullMethodName, &pb.StatusRequest{})},
	{name: "alarms", prepare: same[pb.AlarmResponse](pb.Maintenance_Alarm_FullMethodName, &pb.AlarmRequest{}), asRoot: true},
	{name: "members", prepare: same[pb.MemberListResponse](pb.Cluster_MemberList_FullMethodName, &pb.MemberListRequest{Linearizable: true})},
	{name: "hash", prepare: same[pb.HashResponse](pb.Maintenance_Hash_FullMethodName, &pb.HashRequest{}), maxClients: 1, asRoot: true},
	{name: "hashkv", prepare: same[pb.HashKVResponse](pb.Maintenance_HashKV_FullMethodName, &pb.HashKVRequest{}), maxClients: 1, asRoot: true},
	{name: "snapshot", prepare: snapshot, maxClients: 1, asRoot: true},
	{name: "defragment", prepare: same[pb.DefragmentResponse](pb.Maintenance_Defragment_FullMethodName, &pb.DefragmentRequest{}), maxClients: 1, asRoot: true, notVia: onlyMember},
	{name: "move-leader", prepare: moveLeader, maxClients: 1, asRoot: true, notVia: onlyMember},

	{name: "get", prepare: get(&pb.RangeRequest{Key: storedKey(1)})},
	{name: "get-serializable", prepare: get(&pb.RangeRequest{Key: storedKey(1), Serializable: true}), pastEtcdProxy: true},
	{name: "get-large", prepare: get(&pb.RangeRequest{Key: []byte(largeKey)}), maxClients: 8},
	{name: "list-100", prepare: get(&pb.RangeRequest{Key: storedKey(0), RangeEnd: storedKey(100)}), maxClients: 8},
	{name: "list-all", prepare: get(&pb.RangeRequest{Key: storedKey(0), RangeEnd: storedKey(storedKeys)}), maxClients: 2},
	{name: "list-keys", prepare: get(&pb.RangeRequest{Key: storedKey(0), RangeEnd: storedKey(storedKeys), KeysOnly: true}), maxClients: 2},
	{name: "list-stream", prepare: listStream, maxClients: 2, notVia: onlyGRPC, pastEtcdProxy: true},
	{name: "count", prepare: get(&pb.RangeRequest{Key: storedKey(0), RangeEnd: storedKey(storedKeys), CountOnly: true}), maxClients: 8},
	{name: "txn-read", prepare: same[pb.TxnResponse](pb.KV_Txn_FullMethodName, harness.GuardedPut(storedKey(1), nil, 1))},
	{name: "watch-stream", prepare: watchStream},
	{name: "watch-create+cancel", prepare: watchAndCancel, notVia: onlyGRPC},

	{name: "auth-status", prepare: same[pb.AuthStatusResponse](pb.Auth_AuthStatus_FullMethodName, &pb.AuthStatusRequest{}), asRoot: true},
	{name: "auth-reads", prepare: authReads, asRoot: true},
	{name: "authenticate", prepare: same[pb.AuthenticateResponse](pb.Auth_Authenticate_FullMethodName, &pb.AuthenticateRequest{Name: user, Password: password}), maxClients: 1, notVia: onlyLogin},
	{name: "auth-changes", prepare: authChanges, maxClients: 1, asRoot: true},
	{name: "member-update", prepare: updateMember, maxClients: 1, asRoot: true, notVia: onlyMember},

	{name: "keepalive", prepare: keepAlive, pastEtcdProxy: true},
	{name: "lease-ttl", prepare: timeToLive},
	{name: "leases", prepare: same[pb.LeaseLeasesResponse](pb.Lease_LeaseLeases_FullMethodName, &pb.LeaseLeasesRequest{}), asRoot: true},
	{name: "lease-grant+revoke", prepare: grantAndRevoke},

	{name: "put+compact", prepare: putAndCompact, maxClients: 1, asRoot: true},
	{name: "put", prepare: put(smallValue)},
	{name: "put+delete", prepare: putAndDelete},
	{name: "txn-update", prepare: update},
	{name: "lock+unlock", prepare: lockAndUnlock},
	{name: "campaign+proclaim+resign", prepare: campaign},
	{name: "leader", prepare: leader},
	{name: "observe", prepare: observe},
	// Labels appear as calls are made, so a scrape follows most of them.
	{name: "metrics", prepare: page("/metrics"), maxClients: 1, notVia: onlyHTTP},
	{name: "txn-100-puts", prepare: manyPuts, maxClients: 8},
	{name: "put-large", prepare: put(largeValue), maxClients: 8},
}

// page gets a path. Go's client accepts gzip, as Prometheus does.
func page(path string) preparation {
	return func(ctx context.Context, c client) (step, error) {
		return func() error { return drain(c.web.do(ctx, http.MethodGet, path, nil)) }, nil
	}
}

// same repeats one request.
func same[Response any](method string, request proto.Message) preparation {
	return func(ctx context.Context, c client) (step, error) {
		return func() error { return c.Invoke(ctx, method, request, new(Response)) }, nil
	}
}

func get(r *pb.RangeRequest) preparation {
	return same[pb.RangeResponse](pb.KV_Range_FullMethodName, r)
}

// receiveAll reads a stream to its end.
func receiveAll[T any](stream grpc.ServerStreamingClient[T], err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func snapshot(ctx context.Context, c client) (step, error) {
	return func() error { return receiveAll(pb.NewMaintenanceClient(c).Snapshot(ctx, &pb.SnapshotRequest{})) }, nil
}

func listStream(ctx context.Context, c client) (step, error) {
	r := &pb.RangeRequest{Key: storedKey(0), RangeEnd: storedKey(storedKeys)}
	return func() error { return receiveAll(pb.NewKVClient(c).RangeStream(ctx, r)) }, nil
}

func moveLeader(ctx context.Context, c client) (step, error) {
	m := pb.NewMaintenanceClient(c)
	status, err := m.Status(ctx, &pb.StatusRequest{})
	return func() error { return errorOf(m.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: status.Leader})) }, err
}

// exchange sends a message, and receives one.
func exchange[Request, Response any](stream grpc.BidiStreamingClient[Request, Response], request *Request) (*Response, error) {
	if err := stream.Send(request); err != nil {
		return nil, err
	}
	return stream.Recv()
}

func createWatcher(stream pb.Watch_WatchClient, key string) (id int64, _ error) {
	resp, err := exchange(stream, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}})
	if err == nil && (!resp.Created || resp.Canceled) {
		err = fmt.Errorf("the watcher was not created: %v", resp)
	}
	return resp.GetWatchId(), err
}

// watchStream opens a stream, creates a watcher and leaves.
func watchStream(ctx context.Context, c client) (step, error) {
	return func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := pb.NewWatchClient(c).Watch(ctx)
		if err != nil {
			return err
		}
		return errorOf(createWatcher(stream, c.name))
	}, nil
}

func watchAndCancel(ctx context.Context, c client) (step, error) {
	stream, err := pb.NewWatchClient(c).Watch(ctx)
	return func() error {
		id, err := createWatcher(stream, c.name)
		if err != nil {
			return err
		}
		return errorOf(exchange(stream, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}))
	}, err
}

func authReads(ctx context.Context, c client) (step, error) {
	auth := pb.NewAuthClient(c)
	return func() error {
		return errors.Join(
			errorOf(auth.UserList(ctx, &pb.AuthUserListRequest{})), errorOf(auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})),
			errorOf(auth.RoleList(ctx, &pb.AuthRoleListRequest{})), errorOf(auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: user})))
	}, nil
}

// authChanges makes a user and a role, and removes them. The user has no password, whose hash would hide all other work.
func authChanges(ctx context.Context, c client) (step, error) {
	auth, name := pb.NewAuthClient(c), c.name
	return func() error {
		return errors.Join(
			errorOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}})),
			errorOf(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})),
			errorOf(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: &authpb.Permission{Key: []byte(name)}})),
			errorOf(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})),
			errorOf(auth.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: name, Role: name})),
			errorOf(auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: name, Key: []byte(name)})),
			errorOf(auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})),
			errorOf(auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})))
	}, nil
}

// updateMember gives the member the peer URLs that it has.
func updateMember(ctx context.Context, c client) (step, error) {
	cluster := pb.NewClusterClient(c)
	list, err := cluster.MemberList(ctx, &pb.MemberListRequest{})
	return func() error {
		return errorOf(cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: list.Members[0].ID, PeerURLs: list.Members[0].PeerURLs}))
	}, err
}

// grant returns a lease that outlasts the benchmark.
func grant(ctx context.Context, c client) (int64, error) {
	resp, err := pb.NewLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
	return resp.GetID(), err
}

// keepAlive renews a lease that has a key.
func keepAlive(ctx context.Context, c client) (step, error) {
	id, err := grant(ctx, c)
	stream, opening := pb.NewLeaseClient(c).LeaseKeepAlive(ctx)
	return func() error {
		resp, err := exchange(stream, &pb.LeaseKeepAliveRequest{ID: id})
		if err == nil && resp.TTL <= 0 {
			return fmt.Errorf("lease %x is gone", id)
		}
		return err
	}, errors.Join(err, opening, errorOf(pb.NewKVClient(c).Put(ctx, &pb.PutRequest{Key: []byte(c.name), Lease: id})))
}

func timeToLive(ctx context.Context, c client) (step, error) {
	id, err := grant(ctx, c)
	return func() error {
		return errorOf(pb.NewLeaseClient(c).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id}))
	}, err
}

func grantAndRevoke(ctx context.Context, c client) (step, error) {
	return func() error {
		id, err := grant(ctx, c)
		if err != nil {
			return err
		}
		return errorOf(pb.NewLeaseClient(c).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id}))
	}, nil
}

func put(value []byte) preparation {
	return func(ctx context.Context, c client) (step, error) {
		return same[pb.PutResponse](pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte(c.name), Value: value})(ctx, c)
	}
}

func manyPuts(ctx context.Context, c client) (step, error) {
	txn := new(pb.TxnRequest)
	for i := range 100 {
		txn.Success = append(txn.Success, harness.PutOp(fmt.Append(nil, c.name, "/", i), smallValue))
	}
	return same[pb.TxnResponse](pb.KV_Txn_FullMethodName, txn)(ctx, c)
}

func putAndCompact(ctx context.Context, c client) (step, error) {
	kv := pb.NewKVClient(c)
	return func() error {
		resp, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(c.name), Value: smallValue})
		if err != nil {
			return err
		}
		return errorOf(kv.Compact(ctx, &pb.CompactionRequest{Revision: resp.Header.Revision, Physical: true}))
	}, nil
}

func putAndDelete(ctx context.Context, c client) (step, error) {
	kv, key := pb.NewKVClient(c), []byte(c.name)
	return func() error {
		return errors.Join(errorOf(kv.Put(ctx, &pb.PutRequest{Key: key, Value: smallValue})), errorOf(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})))
	}, nil
}

// update is the guarded put of Kubernetes.
func update(ctx context.Context, c client) (step, error) {
	var revision int64
	return func() error {
		resp, err := pb.NewKVClient(c).Txn(ctx, harness.GuardedPut([]byte(c.name), smallValue, revision))
		if revision = resp.GetHeader().GetRevision(); err == nil && !resp.Succeeded {
			return errors.New("the guard failed")
		}
		return err
	}, nil
}

func lockAndUnlock(ctx context.Context, c client) (step, error) {
	locks := lpb.NewLockClient(c)
	lease, err := grant(ctx, c)
	return func() error {
		held, err := locks.Lock(ctx, &lpb.LockRequest{Name: []byte(c.name), Lease: lease})
		if err != nil {
			return err
		}
		return errorOf(locks.Unlock(ctx, &lpb.UnlockRequest{Key: held.Key}))
	}, err
}

func campaign(ctx context.Context, c client) (step, error) {
	elections := epb.NewElectionClient(c)
	lease, err := grant(ctx, c)
	return func() error {
		won, err := elections.Campaign(ctx, &epb.CampaignRequest{Name: []byte(c.name), Lease: lease})
		if err != nil {
			return err
		}
		return errors.Join(
			errorOf(elections.Proclaim(ctx, &epb.ProclaimRequest{Leader: won.Leader, Value: smallValue})),
			errorOf(elections.Resign(ctx, &epb.ResignRequest{Leader: won.Leader})))
	}, err
}

// elect makes a client the leader of its own election, and returns the request that asks for that leader.
func elect(ctx context.Context, c client) (*epb.LeaderRequest, error) {
	lease, err := grant(ctx, c)
	if err == nil {
		_, err = epb.NewElectionClient(c).Campaign(ctx, &epb.CampaignRequest{Name: []byte(c.name), Lease: lease})
	}
	return &epb.LeaderRequest{Name: []byte(c.name)}, err
}

func leader(ctx context.Context, c client) (step, error) {
	r, err := elect(ctx, c)
	return func() error { return errorOf(epb.NewElectionClient(c).Leader(ctx, r)) }, err
}

// observe opens a stream, learns the leader and leaves.
func observe(ctx context.Context, c client) (step, error) {
	r, err := elect(ctx, c)
	return func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := epb.NewElectionClient(c).Observe(ctx, r)
		if err != nil {
			return err
		}
		return errorOf(stream.Recv())
	}, err
}
