package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/peernet"
)

// This file carries the questions of the search for a cluster over gRPC.

// askRetries is how often a member repeats a question at once, with twice the timeout, after a slow TLS handshake.
const askRetries = 2

// Discover implements placementpb.NodesServer.
func (s peerServer) Discover(_ context.Context, r *placementpb.DiscoverRequest) (*placementpb.MemberDescription, error) {
	c := s.core
	if err := checkCallersRelease(c.Version.Current(), r); err != nil {
		return nil, err
	}
	return &placementpb.MemberDescription{ClusterId: c.ClusterID, Members: c.Members.List(), ClusterVersion: c.engine.ClusterVersion()}, nil
}

// checkCallersRelease refuses a caller that does not support the current cluster version. With this code, its
// --force-new-cluster check still counts this member as running.
func checkCallersRelease(current placementpb.Version, r *placementpb.DiscoverRequest) error {
	if supported := placementpb.Version(r.MaxVersion); supported < current {
		return status.Errorf(codes.Unimplemented,
			"the cluster version is %d, and the joining node's release supports only %d: upgrade that node", current, supported)
	}
	return nil
}

// question asks the other end of a connection for its description.
type question = func(context.Context, grpc.ClientConnInterface) (*placementpb.MemberDescription, error)

// newerClusterError is the membership.ErrOtherRelease of a member whose cluster version is above this release's.
type newerClusterError struct{}

func (newerClusterError) Unwrap() error { return membership.ErrOtherRelease }

func (newerClusterError) Error() string {
	return fmt.Sprintf("its cluster version is above %d, the highest that this release supports: upgrade this node", placementpb.MaxVersion)
}

// discover is the question of a member, or of a node that wants to become one.
func discover(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	nodes := placementpb.NewNodesClient(conn)
	d, err := nodes.Discover(ctx, &placementpb.DiscoverRequest{MaxVersion: uint32(placementpb.MaxVersion)})
	if status.Code(err) != codes.Unimplemented {
		return validDescription(d, err)
	}
	// A newer cluster refuses with the same code as a node without the call, but answers a caller that supports every version.
	if _, err := nodes.Discover(ctx, &placementpb.DiscoverRequest{MaxVersion: math.MaxUint32}); err == nil {
		return nil, newerClusterError{}
	}
	return nil, fmt.Errorf("%w: %s", membership.ErrOtherRelease, status.Convert(err).Message())
}

// storedVersionAt asks a member for the cluster version of its data directory. One that cannot say counts as version 1.
func storedVersionAt(ctx context.Context, conn grpc.ClientConnInterface) (uint32, error) {
	found, err := discover(ctx, conn)
	if errors.Is(err, newerClusterError{}) || err != nil && !errors.Is(err, membership.ErrOtherRelease) {
		return 0, err
	}
	return max(found.GetClusterVersion(), 1), nil
}

// validDescription passes on the result of a question, unless its member list cannot be one.
func validDescription(d *placementpb.MemberDescription, err error) (*placementpb.MemberDescription, error) {
	if l := d.GetMembers(); err == nil && (d.ClusterId == 0 || len(l.GetNodes()) == 0 || l.Generation() > 0 && meta.CheckMembers(l) != "") {
		return nil, errors.New("the node sent an invalid member list")
	}
	return d, err
}

// asker returns an Ask that puts a question to other nodes.
func (n *process) asker(q question, retries int) membership.Ask {
	caller := &peernet.Caller{Config: n.peerNetwork(), Retries: retries}
	return func(t *background.Task, urls []string) (*placementpb.MemberDescription, error) {
		return callAt(t.Context(), caller, urls, 1, func(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
			d, err := q(ctx, conn)
			if err != nil { // That of a dial names the URL already.
				err = fmt.Errorf("%s: %w", strings.Join(urls, ","), err)
			}
			return d, err
		})
	}
}

// callAt makes a request to whichever node answers at the URLs, within so many timeouts of a dial.
// Dialling first keeps gRPC's wording out of the errors of DNS and TLS.
func callAt[Response any](ctx context.Context, caller *peernet.Caller, urls []string, dials int,
	request func(context.Context, grpc.ClientConnInterface) (Response, error),
) (resp Response, err error) {
	err = caller.Call(ctx, urls, dials, func(ctx context.Context, socket net.Conn) error {
		conn, err := grpc.NewClient("passthrough:///peer", grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return socket, nil }))
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err = request(ctx, conn)
		return err
	})
	return resp, err
}

// search runs a search among some targets, and then ends its open questions. It first looks up their names,
// because a slow lookup must not pass for an absent node.
func search(ctx context.Context, targets [][]string, run func(*background.Task) error) error {
	peernet.DNS.Prefetch(ctx, slices.Concat(targets...))
	return runTask(ctx, func(t *background.Task) error {
		defer t.Group().Stop()
		return run(t)
	})
}

// askOnce returns the answer of each target, or none if ctx ends.
func (n *process) askOnce(ctx context.Context, targets [][]string) (answers []membership.Answer) {
	_ = search(ctx, targets, func(t *background.Task) error { // only ctx can end it
		answers = n.asker(discover, askRetries).Once(t, targets)
		return nil
	})
	return answers
}

// peerURLsBeside returns the peer URLs of each member of a cluster, except the one with a name.
func peerURLsBeside(cluster config.Cluster, name string) (targets [][]string) {
	for _, m := range cluster.Members {
		if m.Name != name {
			targets = append(targets, config.URLStrings(m.PeerURLs))
		}
	}
	return targets
}

// forceTimeouts is for how many election timeouts --force-new-cluster looks for a majority.
const forceTimeouts = 3

// majorityRuns implements datadir.Force.MajorityRuns.
func (n *process) majorityRuns(ctx context.Context, self engine.Identity, members *placementpb.NodeList) (runs bool, err error) {
	c := &n.cfg
	if err := n.loadPeerTLS(); err != nil {
		return false, err
	}
	err = search(ctx, membership.URLsOf(members.Nodes), func(t *background.Task) error {
		defer t.Group().After(forceTimeouts*c.ElectionTimeout, t.Group().Stop)()
		runs = membership.MajorityRuns(t, n.asker(discover, 0), c.HeartbeatInterval, self.ClusterID, self.NodeID, members)
		return nil
	})
	return runs, err
}
