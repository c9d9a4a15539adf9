package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// refusalPatience is how long a removal is requested again while the cluster refuses it. An election is a reason that passes.
const refusalPatience = 10 * time.Second

// nodeRemoval is `node remove`. Each step starts from the state of the cluster, so the command can be repeated.
type nodeRemoval struct {
	job
	dir                                 string
	keepFiles                           bool
	allowFewerFailures, allowSingleCopy bool
}

func nodeRemoveCommand(e env) *cobra.Command {
	r := &nodeRemoval{job: job{env: e}}
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Drain a node, remove it from the cluster, and update the operator's directory",
		Long: `Moves the ranges off NODE, a name or ID from "hawser node list", and removes the member. A node
that is down or a learner is removed at once. The removal cannot be undone. If the command is
interrupted, repeat it. NODE may also be a standalone proxy that is stopped or down.

In the directory of "hawser init", operator/env then names the members that remain. The node's
certificates are revoked, and its files move to .removed.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) },
	}
	f := cmd.Flags()
	f.StringVar(&r.dir, "dir", "", `the directory of "hawser init" (default: $HAWSER_DIR)`)
	f.BoolVar(&r.keepFiles, "keep-files", false, "keep the node's files and certificates, for a replacement")
	addFewerFailuresFlag(cmd, &r.allowFewerFailures)
	f.BoolVar(&r.allowSingleCopy, string(risk.AllowSingleCopy), false, "accept that only one copy of the data remains")
	durationVar(f, &r.retryFor, "retry-for", time.Minute, "how long to keep waiting while no server answers")
	return cmd
}

func (r *nodeRemoval) run(ctx context.Context, text string) error {
	members, err := r.members(ctx)
	if err != nil {
		return err
	}
	dir, err := r.findDirectory(members)
	if err != nil {
		return err
	}
	id, err := nodeOf(text, each(members, func(m *pb.Member) *adminpb.NodeInfo { return &adminpb.NodeInfo{NodeId: m.ID, Name: m.Name} }))
	gone := &pb.Member{Name: text}
	var proxy *adminpb.ServerAnswer
	var sharesFiles bool
	if exitCodeIs(err, exitNotFound) {
		proxy, sharesFiles, err = r.removeProxy(ctx, text)
	}
	switch {
	case proxy != nil:
		gone = &pb.Member{ID: proxy.Id, Name: proxy.Name}
		r.out.line("Removed proxy %s.", printable(proxy.Name))
	case exitCodeIs(err, exitNotFound) && dir.knows(text): // An earlier run has removed the member.
		r.out.line("Node %s is not a member.", printable(text))
	case err != nil:
		return err
	default:
		gone = members[slices.IndexFunc(members, func(m *pb.Member) bool { return m.ID == id })]
		if err := r.drainAndRemove(ctx, text, gone, members); err != nil {
			return err
		}
		r.out.line("Removed node %s. Stop and disable its service, and then wipe its data.", printable(text))
		members, err = r.members(ctx)
		if err != nil {
			return fmt.Errorf("%w; the member is removed; repeat the command to update the directory", err)
		}
	}
	written, err := dir.update(r.app, gone, members, r.keepFiles || sharesFiles)
	r.out.json(object{
		{"node_id", gone.ID}, {"name", gone.Name}, {"endpoints", notNil(clientURLs(members))},
		{"directory", nullUnless(dir.path != "", dir.path)}, {"written", notNil(written)},
	})
	if err != nil {
		return fmt.Errorf("the member is removed, but the directory is not up to date: %w; correct that, and repeat the command", err)
	}
	return nil
}

// members lists the members by a quorum, also through a proxy.
func (r *nodeRemoval) members(ctx context.Context) ([]*pb.Member, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, adminpb.MembersHeader, "1")
	list, err := lookUp(ctx, r.conn, (*admin).MemberList, &pb.MemberListRequest{Linearizable: true})
	return list.GetMembers(), err
}

// clientURLs returns one URL of each member that serves all requests.
func clientURLs(members []*pb.Member) (urls []string) {
	for _, m := range members {
		if !m.IsLearner && len(m.ClientURLs) > 0 {
			urls = append(urls, m.ClientURLs[0])
		}
	}
	slices.Sort(urls)
	return urls
}

// drainAndRemove returns once a member has gone. It refuses a name that may also mean a proxy.
func (r *nodeRemoval) drainAndRemove(ctx context.Context, name string, member *pb.Member, members []*pb.Member) error {
	r.preferOthers(member, members)
	st, err := lookUp(ctx, r.conn, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(st.Proxies, func(p *adminpb.ServerAnswer) bool { return p.Name == name }) {
		return failf(exitUsage, "a member and a proxy have the name %s: use the ID from \"hawser node list\"", name)
	}
	node := statusOfNode(st, member.ID)
	receivers := slices.DeleteFunc(slices.Clone(st.Nodes), func(n *adminpb.NodeStatus) bool { return n == node || n.Role != "voter" || n.Draining })
	switch replicas := int(st.Settings.GetReplicas()); {
	case !st.Quorum || replicas == 0:
		return failf(exitNoAnswer, "the sequencer does not answer; nothing was changed")
	case node.GetRole() != "voter" || !node.Alive: // The cluster does not count on it.
	case len(members) == 1:
		return failf(exitPrecondition, "node %s is the only member", name)
	case len(receivers) >= replicas:
		if err = risk.Check(r.risksToMetaGroup(name, node, st)...); err == nil {
			err = r.drain(ctx, member.ID)
		}
	default:
		err = risk.Check(r.risksOfShrinking(name, node, receivers, st)...)
	}
	if err != nil {
		return err
	}
	return r.remove(ctx, name, member.ID)
}

func statusOfNode(st *adminpb.ClusterStatusResponse, id uint64) *adminpb.NodeStatus {
	if i := slices.IndexFunc(st.GetNodes(), func(n *adminpb.NodeStatus) bool { return n.NodeId == id }); i >= 0 {
		return st.Nodes[i]
	}
	return nil
}

// preferOthers lets the command go on without the member that it removes. It adds the endpoints of the
// others, but none without TLS to a connection that has it.
func (r *nodeRemoval) preferOthers(leaving *pb.Member, members []*pb.Member) {
	c := r.conn
	scheme, _, _ := parseEndpoint(c.srv.endpoint) // It is connected.
	for _, url := range clientURLs(members) {
		if !slices.Contains(leaving.ClientURLs, url) && !slices.Contains(c.endpoints, url) && (strings.HasPrefix(url, "https:") || !c.usesTLS(scheme)) {
			c.endpoints = append(c.endpoints, url)
		}
	}
	if c.srv.nodeID == leaving.ID {
		c.leave()
	}
}

// drain empties a node. A drain also fails if the node must keep its meta vote, which the removal ends.
func (r *nodeRemoval) drain(ctx context.Context, id uint64) error {
	err := r.wait(ctx, draining(id, r.allowFewerFailures))
	if exitCodeIs(err, exitPrecondition) {
		st, _ := lookUp(ctx, r.conn, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{}) // The drain's error says more.
		if node := statusOfNode(st, id); node.GetDraining() && node.Replicas == 0 {
			return nil
		}
	}
	return err
}

// remove requests the removal until it is complete, and shows its progress in between.
func (r *nodeRemoval) remove(ctx context.Context, name string, id uint64) error {
	meter := newJobMeter(r.stderr)
	defer meter.erase()
	var removed bool
	accepted := time.Now()
	send := func(ctx context.Context, srv *admin) error {
		asking, cancel := context.WithTimeout(ctx, min(meterLineEvery, srv.timeout/2))
		defer cancel()
		_, err := srv.MemberRemove(asking, &pb.MemberRemoveRequest{ID: id})
		switch {
		case err == nil || errors.Is(rpctypes.Error(err), rpctypes.ErrMemberNotFound):
			removed = true
			return nil
		case isRefusedAsUnsafe(err) && time.Since(accepted) < min(refusalPatience, r.retryFor):
			return nil
		case isRefusedAsUnsafe(err):
			return status.Errorf(codes.FailedPrecondition, "node %s cannot be removed now (%s); \"hawser cluster status\" says which node to start or remove first",
				name, status.Convert(err).Message())
		case status.Code(err) != codes.DeadlineExceeded && asking.Err() == nil:
			return err
		}
		accepted = time.Now()
		jobs, err := srv.ListJobs(ctx, &adminpb.ListJobsRequest{})
		for _, j := range jobs.GetJobs() {
			if j.NodeId == id {
				meter.update(time.Now(), &adminpb.PlannerJob{Id: "remove " + name, RemainingRanges: j.GroupsTotal - j.GroupsDone})
			}
		}
		return err
	}
	unanswered, err := r.conn.poll(ctx, r.retryFor, meter, send, func() bool { return removed })
	const goesOn = "a removal that has begun continues; repeat the command to finish"
	switch {
	case errors.Is(err, context.Canceled):
		return failf(exitInterrupted, "interrupted; %s", goesOn)
	case unanswered:
		return fmt.Errorf("%w; %s", err, goesOn)
	}
	return err
}

// isRefusedAsUnsafe reports whether a removal was refused because it would cost a quorum.
func isRefusedAsUnsafe(err error) bool {
	return errors.Is(rpctypes.Error(err), rpctypes.ErrMemberNotEnoughStarted) ||
		strings.HasPrefix(status.Convert(err).Message(), rpctypes.ErrUnhealthy.Error())
}

// findDirectory returns the operator's directory, if there is one and it is that of these members.
func (r *nodeRemoval) findDirectory(members []*pb.Member) (operatorDirectory, error) {
	path := cmp.Or(r.dir, lookupEnv(r.environ, "HAWSER_DIR"))
	if path == "" {
		return operatorDirectory{}, nil
	}
	dir, err := readOperatorDirectory(path, members)
	switch {
	case err != nil || dir.path != "":
	case r.dir != "":
		err = failf(exitUsage, "--dir: %s names no member of this cluster", path)
	default:
		warn(r.stderr, "HAWSER_DIR names no member of this cluster, so "+path+" stays as it is")
	}
	return dir, err
}
