package standby

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/followwire"
)

const (
	// slowAfter is how long a call may take before later ones prefer another member.
	slowAfter = 250 * time.Millisecond
	// While no member can take a call, all are tried again after a pause that doubles.
	firstMemberPause, maxMemberPause = 2 * time.Millisecond, 100 * time.Millisecond
)

// Member has the connections to one endpoint of the source. Callers sends no token of its own. Follower is
// logged in as the follower's user, and is asked only for the revision, unless OwnLogin is set.
type Member struct{ Callers, Follower grpc.ClientConnInterface }

// ranking orders a source's members by how long ago they last failed or were slow. Calls thus stay with
// one member for as long as it serves them.
type ranking struct {
	mu sync.Mutex
	// order has the numbers of the members, best first.
	order []int
}

func (r *ranking) demote(member int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.Index(r.order, member)
	r.order = append(slices.Delete(r.order, at, at+1), member)
}

func (r *ranking) members() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.order)
}

// pool has a connection to each member, all with one identity.
type pool struct {
	conns   []grpc.ClientConnInterface
	ranking *ranking
}

// candidates returns the connected members, best first. It returns none while the first connection is
// being made. If all have failed it returns one, whose calls fail with the reason.
func (p pool) candidates() (members []int) {
	connecting := false
	for _, i := range p.ranking.members() {
		state := connectivity.Ready
		if conn, ok := p.conns[i].(*grpc.ClientConn); ok {
			if state = conn.GetState(); state == connectivity.Idle {
				conn.Connect()
			}
		}
		if state == connectivity.Ready {
			members = append(members, i)
		}
		connecting = connecting || state == connectivity.Idle || state == connectivity.Connecting
	}
	if len(members) == 0 && !connecting {
		return []int{0}
	}
	return members
}

// leaderless reports whether a member has turned a call away for lack of a leader, without effect.
func leaderless(err error) bool { return errors.Is(err, rpctypes.ErrGRPCNoLeader) }

// fromServer tells the errors that etcd or Hawser has returned from those of a connection.
func fromServer(s *status.Status) bool {
	return strings.HasPrefix(s.Message(), "etcdserver: ") || strings.HasPrefix(s.Message(), "hawser: ")
}

// untilServed repeats a round of calls while no member has a leader or a connection, as etcd holds a
// call during an election. A client that requires a leader is told at once.
func (p pool) untilServed(ctx context.Context, round func(members []int) error) error {
	impatient := slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
	for pause := firstMemberPause; ; pause = expbackoff.NextPause(pause, firstMemberPause, maxMemberPause) {
		err := errConnecting
		if members := p.candidates(); len(members) > 0 {
			if err = round(members); !leaderless(err) || impatient {
				return err
			}
		}
		if !background.Sleep(ctx, pause) {
			return err
		}
	}
}

var errConnecting = status.Error(codes.Unavailable, "no member has accepted a connection")

// once makes a call that must not take effect twice. It goes on to another member only from one that
// has no leader.
func (p pool) once(ctx context.Context, call func(grpc.ClientConnInterface) error) error {
	return p.untilServed(ctx, func(members []int) (err error) {
		for _, m := range members {
			stop := background.RuntimeOf(ctx).After(slowAfter, func() { p.ranking.demote(m) })
			err = call(p.conns[m])
			stop()
			if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
				p.ranking.demote(m)
			}
			if !leaderless(err) {
				break
			}
		}
		return err
	})
}

// hedged makes a call that is safe to repeat. It asks the next member as soon as one is unavailable or
// slow, and takes the first answer.
func (p pool) hedged(ctx context.Context, method string, req, resp proto.Message) error {
	type answer struct {
		member int
		resp   proto.Message
		err    error
	}
	return p.untilServed(ctx, func(members []int) (err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make(chan answer, len(members))
		runtime, arrived := background.RuntimeOf(ctx), make(chan struct{}, len(members))
		for asked, answered := 0, 0; answered < len(members); {
			patience := background.Forever
			if asked < len(members) {
				m, own := members[asked], resp.ProtoReflect().New().Interface()
				runtime.Go(func() {
					answers <- answer{m, own, p.conns[m].Invoke(ctx, method, req, own)}
					arrived <- struct{}{}
				})
				asked, patience = asked+1, slowAfter
			}
			if !runtime.Receive(ctx, arrived, patience) {
				if ctx.Err() != nil {
					return status.FromContextError(ctx.Err()).Err()
				}
				p.ranking.demote(members[asked-1])
				continue
			}
			a := <-answers
			if a.err == nil {
				proto.Merge(resp, a.resp)
			}
			if status.Code(a.err) != codes.Unavailable || errors.Is(a.err, followwire.ErrFenced) {
				return a.err
			}
			p.ranking.demote(a.member)
			if answered++; !leaderless(err) { // An election is worth waiting for.
				err = a.err
			}
		}
		return err
	})
}
