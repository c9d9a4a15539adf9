package admin

import (
	"context"
	"iter"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/check"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/rangerecovery"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Config holds what the service needs. All of it must be safe for concurrent use.
type Config struct {
	ClusterID, MemberID uint64
	// Version is the server's release.
	Version string
	// RequestTimeout bounds one request to the sequencer.
	RequestTimeout time.Duration
	// Draining is closed when the server begins to stop, which ends long calls.
	Draining <-chan struct{}

	Inspector *inspect.Inspector
	History   *usage.Cluster

	Access         Access
	Router         Router
	Cluster        Cluster
	ClusterVersion ClusterVersion
	Replicas       Replicas
	Members        Members
	Policy         Policy
	Tenants        Tenants
	Follower       Follower
	// Refusal returns the gRPC status for a request that the sequencer has refused.
	Refusal func(*placementpb.MemberResult) error
	// Leader returns the sequencer's node, or 0.
	Leader func() uint64
	// Alarms returns the alarms that this server shows.
	Alarms func() []*pb.AlarmMember
	// Backups returns the cluster's backups to root. To a tenant's user it returns the tenant's, and the cluster id
	// that they record. It rejects any other caller.
	Backups func(context.Context) (_ Backups, tenantClusterID uint64, _ error)
}

// Access authorizes callers and translates errors as the server does for etcd's services.
type Access interface {
	// CheckRoot returns a gRPC status unless the caller is root or authentication is off.
	CheckRoot(ctx context.Context) error
	// IsOperator reports whether the caller is not root, but may see the cluster's state without its keys.
	IsOperator(ctx context.Context) bool
	// SpareConnection takes the connection of a call from those of a user.
	SpareConnection(ctx context.Context, user string)
	// AsRoot checks the caller and calls do with the auth revision of that check. It repeats both
	// while do returns router.ErrStalePermit.
	AsRoot(ctx context.Context, do func(permit uint64) error) error
	// Status returns the gRPC status for an error.
	Status(err error) error
}

// Router is the part of *router.Router that the service uses.
type Router interface {
	Directory() *router.Directory
	Confirm(ctx context.Context, permit uint64) (revision int64, err error)
	Do(context.Context, *mvcc.Request) (*mvcc.Result, error)
	HalfKey(ctx context.Context, permit, rangeID uint64) ([]byte, error)
	HalfKeyIn(ctx context.Context, permit uint64, span rangepb.Span) ([]byte, error)
	Split(ctx context.Context, permit uint64, key []byte) (left, right *rangepb.RangeDescriptor, err error)
}

// Replicas describes the replicas on this node.
type Replicas interface {
	// Info fills in a range's figures.
	Info(id uint64, info *adminpb.RangeInfo)
	// Raft returns nil if the replica is not loaded or ctx ends first.
	Raft(ctx context.Context, id uint64) *adminpb.RaftInfo
	// Loaded returns the ids of the loaded replicas.
	Loaded() []uint64
}

// Members lists the members and their changes.
type Members interface {
	// List returns the members as this server knows them. The result is immutable.
	List() *placementpb.NodeList
	// Change sends one request to the sequencer. A refusal is a result, not an error.
	Change(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error)
}

// Cluster is this server's view of the sequencer and the other nodes, and its way to ask them.
type Cluster interface {
	// Ask sends one request to the planner. A refusal is a result, not an error.
	Ask(ctx context.Context, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error)
	// MetaVoters returns the nodes that vote in the meta group, or nil if they are unknown.
	MetaVoters() []uint64
	// ReplicaFigures asks another node about its replicas of some ranges.
	ReplicaFigures(ctx context.Context, node uint64, rangeIDs []uint64) ([]*placementpb.ReplicaFigures, error)
	// NodeLoads returns the loads of the nodes that answer before ctx ends.
	NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad
	// TransferLeader returns when the node leads the range.
	TransferLeader(ctx context.Context, rangeID, node uint64) error
	// Checker returns what compares replicas.
	Checker() *check.Checker
	// Recoverer returns what brings back ranges that have lost their quorum.
	Recoverer() *rangerecovery.Recoverer
	// Diagnose serves a request that is already authorized and validated.
	Diagnose(context.Context, *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error)
	// BackupState returns the progress of scheduled backups, or nil. The result is immutable.
	BackupState() *placementpb.BackupState
	// FollowStatus returns a new message with what this server knows, without waiting.
	FollowStatus() *adminpb.FollowStatus
	// OpenMoves visits the tenants that follow a source.
	OpenMoves() iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus]
	// Now returns the date on which the cluster agrees.
	Now() time.Time
}

// ClusterVersion is this server's copy of the cluster version, and the way to raise it.
type ClusterVersion interface {
	// Current returns 0 if this node does not know the version yet.
	Current() placementpb.Version
	// Incarnation is that of adminpb.ServerInfoResponse.
	Incarnation() uint64
	// Raise has the sequencer raise it to placementpb.MaxVersion, and returns the final answer.
	Raise(ctx context.Context) (*placementpb.UpgradeResult, error)
}
