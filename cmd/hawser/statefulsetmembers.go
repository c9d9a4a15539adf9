package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// statefulSet is the wanted set of pods.
type statefulSet struct {
	name, domain string
	replicas     int
}

func (s statefulSet) pod(ordinal int) string { return s.name + "-" + strconv.Itoa(ordinal) }

// ordinal finds the pod of a member. It goes by peer URL, because a member has no name before it starts.
func (s statefulSet) ordinal(peerURLs []string) (int, bool) {
	for _, text := range peerURLs {
		if u, err := url.Parse(text); err == nil {
			pod, inDomain := strings.CutSuffix(u.Hostname(), "."+s.domain)
			if n, err := strconv.Atoi(strings.TrimPrefix(pod, s.name+"-")); inDomain && err == nil && n >= 0 && pod == s.pod(n) {
				return n, true
			}
		}
	}
	return 0, false
}

// podMember is the member of a pod.
type podMember struct {
	*adminpb.NodeStatus
	ordinal int
}

func (m podMember) working() bool { return m.Alive && !m.CatchingUp && m.UnfitReason == "" }
func (m podMember) voter() bool   { return m.Role == "voter" }

// podMembers is a cluster with a quorum, as it relates to a StatefulSet.
type podMembers struct {
	// absent is how many staying pods have no member.
	absent int
	status *adminpb.ClusterStatusResponse
	// staying and surplus are sorted by ordinal. Name is that of the pod.
	staying, surplus []podMember
}

func (s statefulSet) read(ctx context.Context, e env) (podMembers, error) {
	status, err := ask(ctx, e, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return podMembers{}, err
	}
	if !status.Quorum {
		return podMembers{}, errors.New("the cluster has no quorum")
	}
	list, err := ask(ctx, e, (*admin).ListNodes, &adminpb.ListNodesRequest{})
	if err != nil {
		return podMembers{}, err
	}
	p := podMembers{status: status}
	for _, n := range list.Nodes {
		i := slices.IndexFunc(p.status.Nodes, func(j *adminpb.NodeStatus) bool { return j.NodeId == n.NodeId })
		if i < 0 {
			return podMembers{}, pending("the members are changing")
		}
		ordinal, ours := s.ordinal(n.PeerUrls)
		m := podMember{p.status.Nodes[i], ordinal}
		switch m.Name = s.pod(ordinal); {
		case !ours:
		case ordinal < s.replicas:
			p.staying = append(p.staying, m)
		default:
			p.surplus = append(p.surplus, m)
		}
	}
	p.absent = s.replicas - len(p.staying)
	for _, members := range [][]podMember{p.staying, p.surplus} {
		slices.SortFunc(members, func(a, b podMember) int { return cmp.Compare(a.ordinal, b.ordinal) })
	}
	return p, nil
}

// checkRollingUpdate fails if a rolling update could cost the quorum. Kubernetes replaces pods from the
// highest ordinal down, and does not wait for lower ones that are unready.
func (p podMembers) checkRollingUpdate() error {
	down := slices.IndexFunc(p.staying, func(m podMember) bool { return m.voter() && !m.working() })
	if down < 0 || p.status.FailuresSurvived > 0 || !slices.ContainsFunc(p.staying[down:], func(m podMember) bool { return m.voter() && m.working() }) {
		return nil
	}
	return pending(p.staying[down].Name + " is down or catching up, so restarting another member would cause an outage")
}

// checkRemoval fails if working members would be removed in favour of one that does not work.
func (p podMembers) checkRemoval() error {
	if !slices.ContainsFunc(p.surplus, func(m podMember) bool { return m.voter() && m.Alive }) {
		return nil
	}
	if p.absent > 0 {
		return pending("a pod that stays has not joined, so no member is removed")
	}
	for _, m := range p.staying {
		if !m.working() || !m.voter() {
			return pending(m.Name + " is down or catching up, so no member is removed")
		}
	}
	return nil
}

// nextRemoval returns the next step towards removing the surplus members, or with neither result, the
// member whose drain to wait for. All that can be drained are drained first: that can be undone, and no
// range moves to a member that is next to go.
func (p podMembers) nextRemoval() (m podMember, drain, remove bool) {
	surplus := slices.Clone(p.surplus)
	slices.Reverse(surplus)
	receivers := uint32(0)
	for _, n := range p.status.Nodes {
		if n.Role == "voter" && !n.Draining {
			receivers++
		}
	}
	// With no more members than replicas, a removal lowers the number of copies and moves nothing.
	replicas := p.status.Settings.GetReplicas()
	if i := slices.IndexFunc(surplus, func(m podMember) bool { return !m.Alive || !m.voter() }); i >= 0 {
		return surplus[i], false, true
	}
	if i := slices.IndexFunc(surplus, func(m podMember) bool { return !m.Draining }); i >= 0 && replicas != 0 && receivers > replicas {
		return surplus[i], true, false
	}
	if i := slices.IndexFunc(surplus, func(m podMember) bool { return m.Draining && m.Replicas > 0 }); i >= 0 {
		return surplus[i], false, false
	}
	return surplus[max(0, slices.IndexFunc(surplus, func(m podMember) bool { return m.Draining }))], false, true
}

// removeNext takes one step, and succeeds once no surplus member is left.
func (h *hook) removeNext(ctx context.Context, p podMembers) error {
	if len(p.surplus) == 0 {
		return nil
	}
	m, drain, remove := p.nextRemoval()
	if drain {
		if _, err := ask(ctx, h.env, (*admin).DrainNode, &adminpb.DrainNodeRequest{NodeId: m.NodeId}); err != nil {
			return fmt.Errorf("draining %s: %w", m.Name, err)
		}
	}
	if !remove {
		return pending("draining " + m.Name)
	}
	if _, err := ask(ctx, h.env, (*admin).MemberRemove, &pb.MemberRemoveRequest{ID: m.NodeId}); err != nil {
		return fmt.Errorf("removing %s: %w", m.Name, err)
	}
	h.conn.close()
	return pending("removed " + m.Name)
}

// since hides the surplus members and the drains that an earlier reading lacks. They come from a later
// change of the StatefulSet, which a hook that was left running must not undo.
func (p podMembers) since(first podMembers) podMembers {
	p.surplus = slices.DeleteFunc(slices.Clone(p.surplus), func(m podMember) bool {
		return !slices.ContainsFunc(first.surplus, func(was podMember) bool { return was.NodeId == m.NodeId })
	})
	p.staying = slices.Clone(p.staying)
	for i, m := range p.staying {
		p.staying[i].NodeStatus = proto.CloneOf(m.NodeStatus) // The status still counts the drain.
		p.staying[i].Draining = m.Draining && slices.ContainsFunc(first.staying, func(was podMember) bool { return was.NodeId == m.NodeId && was.Draining })
	}
	return p
}

// settleMembers succeeds once the pods, and no surplus members, are working voters.
func (h *hook) settleMembers(ctx context.Context) error {
	p, err := h.set.read(ctx, h.env)
	if err != nil {
		return err
	}
	if h.first == nil {
		h.first = new(p)
	}
	p = p.since(*h.first)
	for _, m := range p.staying {
		if m.Draining && m.voter() {
			if _, err := ask(ctx, h.env, (*admin).UndrainNode, &adminpb.UndrainNodeRequest{NodeId: m.NodeId}); err != nil {
				return fmt.Errorf("undraining %s: %w", m.Name, err)
			}
		}
	}
	if err := h.removeNext(ctx, p); err != nil {
		return err
	}
	for ordinal := range h.set.replicas {
		switch i := slices.IndexFunc(p.staying, func(m podMember) bool { return m.ordinal == ordinal }); {
		case i < 0:
			return pending(h.set.pod(ordinal) + " has not joined; if its log says that it was removed, delete the pod")
		case !p.staying[i].working() || !p.staying[i].voter():
			return pending(h.set.pod(ordinal) + " is down or catching up")
		}
	}
	return nil
}
