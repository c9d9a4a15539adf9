package grpcsource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/follow/tenantmove"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/wire"
)

const (
	// identifyTimeout lets an operator's command end within etcdctl's usual five seconds.
	identifyTimeout = 4 * time.Second
	callTimeout     = 5 * time.Second
	// bulkTimeout is for calls whose cost grows with the store.
	bulkTimeout = time.Minute
	// snapshotStartTimeout is long because Hawser writes the whole snapshot before it sends any.
	snapshotStartTimeout = time.Hour
)

// source implements follow.Source. Its calls block their goroutine, so they need the system's runtime.
type source struct {
	// members has a connection for each endpoint. Identify chooses one for all later calls, because
	// etcd answers some from the state of the member alone.
	members []*member
	*member
	hawser bool
	// expected is the cluster to look for, or 0 for any.
	expected uint64
}

// member is the connection to one endpoint.
type member struct {
	endpoint
	conn      *grpc.ClientConn
	clusterID atomic.Uint64
	// tenant is the cluster ID of the follower's tenant, or 0.
	tenant atomic.Uint64
	// roundTrip is the duration of the last successful call of current, in nanoseconds.
	roundTrip atomic.Int64
}

// Open returns the source that the settings name. It does not connect yet.
func Open(settings *adminpb.FollowSource) (follow.Source, error) {
	s, err := open(settings)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func open(settings *adminpb.FollowSource) (*source, error) {
	endpoints, err := endpointsOf(proto.CloneOf(settings))
	if err != nil {
		return nil, err
	}
	s := &source{expected: settings.ClusterId}
	for _, e := range endpoints {
		m, err := e.open()
		if err != nil {
			s.Close()
			return nil, err
		}
		s.members = append(s.members, m)
	}
	return s, nil
}

// open returns the member at an endpoint. It does not connect yet, and leaves the check of the cluster to the caller.
func (e endpoint) open() (_ *member, err error) {
	m := &member{endpoint: e}
	m.conn, err = e.dialAsFollower(false, grpc.WithChainUnaryInterceptor(m.intercept))
	return m, err
}

func (s *source) Close() {
	for _, m := range s.members {
		_ = m.conn.Close() // It fails only if it is closed already.
	}
}

// intercept rejects the answers of another cluster, which a new connection may have reached. Once the follower knows
// its tenant, it binds calls to that, and has them wait for its limits, which a promotion's call for each lease would
// always exceed.
func (m *member) intercept(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	tenant := m.tenant.Load()
	if tenant != 0 {
		ctx = ofTenant(ctx, method, tenant)
	}
	for pause := firstLimitPause; ; pause = expbackoff.NextPause(pause, firstLimitPause, maxLimitPause) {
		err := invoke(ctx, method, req, resp, conn, opts...)
		if err == nil {
			return m.checkHeader(wire.HeaderOf(resp))
		}
		if tenant == 0 || !hasText(err, rpctypes.ErrTooManyRequests) || !background.Sleep(ctx, pause) {
			return err
		}
	}
}

func (m *member) checkHeader(h *pb.ResponseHeader) error {
	if id := h.GetClusterId(); id != 0 && !m.clusterID.CompareAndSwap(0, id) && m.clusterID.Load() != id {
		return fmt.Errorf("cluster %x answered in place of %x", id, m.clusterID.Load())
	}
	return nil
}

// asFollower marks calls that a fenced Hawser still serves.
func asFollower(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, followwire.FollowerHeader, followwire.TakesHolds)
}

// call runs the calls of f within a timeout.
func call[T any](t *background.Task, m *member, timeout time.Duration, f func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(asFollower(t.Context()), timeout)
	defer cancel()
	result, err := f(ctx)
	return result, m.explain(err)
}

// send is call for one method of a client.
func send[Req, Resp any](t *background.Task, m *member, timeout time.Duration, method func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return call(t, m, timeout, func(ctx context.Context) (Resp, error) { return method(ctx, req) })
}

// explain names the endpoint, and turns a gRPC status into text, so that no caller takes the
// source's error for this cluster's.
func (m *member) explain(err error) error {
	s, ok := status.FromError(err)
	switch message := s.Message(); {
	case err == nil:
		return nil
	case !ok:
		return fmt.Errorf("%s: %w", m.name, err)
	case message == rpctypes.ErrCompacted.Error():
		return fmt.Errorf("%s: %w", m.name, mvcc.ErrCompacted)
	case needsLogin(err), message == rpctypes.ErrAuthFailed.Error(), message == rpctypes.ErrUserNotFound.Error(),
		strings.HasSuffix(message, "permission denied") && s.Code() != codes.Unavailable:
		return fmt.Errorf("%w (%s: %s)", follow.ErrDenied, m.name, message)
	case errors.Is(err, followwire.ErrHasTenants):
		return tenantmove.ErrShared
	case s.Code() == codes.DeadlineExceeded:
		return fmt.Errorf("%s: no answer in time%s", m.name, m.proxyNote())
	case s.Code() == codes.Unavailable:
		return fmt.Errorf("%s: %s%s", m.name, message, m.proxyNote())
	default:
		return fmt.Errorf("%s: %s", m.name, message)
	}
}

// current is a linearizable read of nothing. It also renews the token and measures the round trip.
func (m *member) current(ctx context.Context) (*pb.ResponseHeader, error) {
	began := time.Now()
	resp, err := pb.NewKVClient(m.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	if err == nil {
		m.roundTrip.Store(int64(time.Since(began)))
	}
	return resp.GetHeader(), err
}

// requireLeader makes a member without a leader reject calls, instead of holding them.
func requireLeader(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// Revision fails at once without a leader if there are other members, so that a session moves on.
func (s *source) Revision(t *background.Task) (int64, error) {
	header, err := call(t, s.member, callTimeout, func(ctx context.Context) (*pb.ResponseHeader, error) {
		if len(s.members) > 1 {
			ctx = requireLeader(ctx)
		}
		return s.current(ctx)
	})
	return header.GetRevision(), err
}

// Marks reads etcd's Raft index between two linearizable reads of the revision.
func (s *source) Marks(t *background.Task) (follow.Marks, error) {
	return call(t, s.member, callTimeout, func(ctx context.Context) (none follow.Marks, _ error) {
		if s.hawser {
			info, err := adminpb.NewAdminClient(s.conn).ServerInfo(ctx, &adminpb.ServerInfoRequest{})
			if err != nil {
				return none, err
			}
			return follow.Marks{Incarnation: info.Incarnation}, nil
		}
		before, err := s.current(ctx)
		if err != nil {
			return none, err
		}
		st, err := pb.NewMaintenanceClient(s.conn).Status(ctx, &pb.StatusRequest{})
		if err != nil || st.RaftIndex == 0 {
			return none, err
		}
		after, err := s.current(ctx)
		index := int64(st.RaftIndex)
		return follow.Marks{HasLog: true, LeastSurplus: index - after.GetRevision(), MostSurplus: index - before.GetRevision()}, err
	})
}

func (s *source) Size(t *background.Task) (follow.Size, error) {
	st, err := send(t, s.member, callTimeout, pb.NewMaintenanceClient(s.conn).Status, &pb.StatusRequest{})
	return follow.Size{Revision: st.GetHeader().GetRevision(), FileBytes: st.GetDbSize(), UsedBytes: st.GetDbSizeInUse()}, err
}

func (s *source) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return send(t, s.member, bulkTimeout, pb.NewKVClient(s.conn).Range, r)
}

func (s *source) Auth(t *background.Task) (follow.AuthStatus, error) {
	if s.isTenant() {
		return tenantAuth, nil
	}
	return call(t, s.member, callTimeout, func(ctx context.Context) (follow.AuthStatus, error) {
		resp, err := pb.NewAuthClient(s.conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
		if status.Code(err) == codes.Unimplemented {
			err = nil
		}
		return follow.AuthStatus{Revision: resp.GetAuthRevision(), Enabled: resp.GetEnabled()}, err
	})
}

// Hold returns nil for etcd and for a tenant.
func (s *source) Hold(t *background.Task, r *adminpb.HoldRequest) (*adminpb.HoldResponse, error) {
	if !s.hawser || s.isTenant() {
		return nil, nil
	}
	return send(t, s.member, callTimeout, adminpb.NewHoldsClient(s.conn).Hold, r)
}

// Snapshot may take any time, as long as its parts keep arriving.
func (s *source) Snapshot(t *background.Task, opts load.Options) (*load.Snapshot, error) {
	// The member then has everything that was committed before this call.
	if _, err := s.Revision(t); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(asFollower(t.Context()))
	defer cancel()
	stream, err := pb.NewMaintenanceClient(s.conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return nil, s.explain(err)
	}
	opts.SkipVersionCheck = s.settings.SkipVersionCheck
	snapshot, err := load.Receive(ctx, unlessIdle(stream.Recv, cancel, snapshotStartTimeout, bulkTimeout), opts)
	if s.hawser && status.Code(err) == codes.ResourceExhausted && !hasText(err, rpctypes.ErrTooManyRequests) {
		return nil, fmt.Errorf("%w at the source: %w", scratch.ErrNoSpace, s.explain(err))
	}
	if err != nil {
		return nil, s.explain(err)
	}
	// A snapshot does not name its cluster. The next answer does, and it may wait for an election.
	if _, err := call(t, s.member, callTimeout, s.current); err != nil {
		return nil, errors.Join(err, snapshot.Close())
	}
	if s.isTenant() {
		snapshot.Auth = load.SnapshotAuth{Revision: tenantAuth.Revision, At: snapshot.Revision}
	}
	return snapshot, nil
}

// Stream reads what a full backup of the cluster or the tenant would.
func (s *source) Stream(t *background.Task) (*load.Snapshot, error) {
	state, clusterID, err := online.Cluster{Conn: s.conn, Timeout: bulkTimeout}.Open(asFollower(t.Context()))
	if err != nil {
		return nil, s.explain(err)
	}
	users := load.SnapshotAuth{Revision: tenantAuth.Revision, At: state.Revision}
	if !s.isTenant() { // Every call to a tenant names its cluster ID.
		users = usersAt(state.Auth.Snapshot(), state.Revision)
		if err := s.checkHeader(&pb.ResponseHeader{ClusterId: clusterID}); err != nil {
			return nil, errors.Join(err, state.Close())
		}
	}
	each := state.Each
	state.Each = func(visit func(*mvcc.Version) error) error {
		var own error
		err := each(func(v *mvcc.Version) error {
			own = visit(v)
			return own
		})
		return cmp.Or(own, s.explain(err))
	}
	return load.Streamed(state, users), nil
}

// unlessIdle cancels a stream whose first or next message does not come in time. Keep-alives notice only
// a dead connection, and not a source whose disk hangs.
func unlessIdle[T any](recv func() (T, error), cancel func(), first, next time.Duration) func() (T, error) {
	timeout := first
	return func() (T, error) {
		timer := time.AfterFunc(timeout, cancel)
		message, err := recv()
		if !timer.Stop() {
			err = fmt.Errorf("it has sent nothing for %v", timeout)
		}
		timeout = next
		return message, err
	}
}
