package tenantmove

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// root is a user that every cluster with tenants has.
	root = "root"
	// A load waits while another has run for less than loadPatience. So a source that hangs delays nobody for long.
	loadPatience = time.Minute
	// loadTurnPoll is how often a waiting load looks for its turn.
	loadTurnPoll = 100 * time.Millisecond
)

// Sequencer is the node's session with the sequencer: *client.Client.
type Sequencer interface {
	ingest.Sequencer
	ChangeAuth(user string, change *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) (withdraw func())
	GrantLease(user string, tenant uint64, lease, ttl int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
}

// Node is what all the copies on one node share. It is safe for concurrent use.
type Node struct {
	Sequencer Sequencer
	Router    *router.Router
	Admission *admission.Controller
	Quotas    *quota.PrefixGate
	// Users and Policy return the node's copies of the cluster's state.
	Users  func() *auth.View
	Policy func() *placementpb.Policy
	// LowSpace reports whether the node's disk is too full for puts.
	LowSpace func() bool
	// MinTTL is that to which the sequencer raises a shorter one.
	MinTTL int64

	// loading is the start of the last load, while that is under way.
	loading atomic.Pointer[time.Time]
}

// State returns the access to a tenant's follow state.
func (n *Node) State(tenant uint64) *ingest.Cluster {
	return ingest.NewCluster(ingest.ClusterConfig{Sequencer: n.Sequencer, Router: n.Router, LowSpace: n.LowSpace, Tenant: tenant})
}

// sourceSize describes a source. Bytes counts its live keys and their values.
type sourceSize struct{ Revision, Keys, Bytes, Leases int64 }

// CheckRoom returns errUnfit if a source is too large for a tenant, or its revision for the cluster.
func (n *Node) CheckRoom(tenant *placementpb.Tenant, s sourceSize) error {
	if limit := int64(importmark.MaxNumber - fixedHeadroom); s.Revision > limit {
		return unfit("the source is at revision %d, and a tenant takes at most %d, so that no source uses up the cluster's revisions", s.Revision, limit)
	}
	check := func(what string, needed, allowed int64, bound, command string) error {
		if allowed == 0 || needed <= allowed {
			return nil
		}
		return unfit("the source needs %d %s, and the %s of tenant %q is %d; raise that with `hawser %s set`", needed, what, bound, tenant.Name, allowed, command)
	}
	err := check("leases", s.Leases, tenant.Limit.GetLeases(), "limit", "tenant")
	for _, q := range n.Policy().GetQuotas() {
		if bytes.HasPrefix(tenant.Prefix, q.Prefix) {
			stored := s.Bytes + s.Keys*int64(len(tenant.Prefix))
			err = cmp.Or(err, check("keys", s.Keys, q.GetKeys(), "quota", "quota"), check("bytes", stored, q.GetBytes(), "quota", "quota"))
		}
	}
	return err
}

// CheckEmpty returns errUnfit if a tenant has keys or leases that no import has written.
func (n *Node) CheckEmpty(t *background.Task, tenant *placementpb.Tenant) error {
	if tenant.Import.GetLoading() {
		return nil
	}
	found, err := ingest.Run(t, n.Router, &mvcc.Request{Range: &pb.RangeRequest{Key: tenant.Prefix, RangeEnd: tenant.RangeEnd(), KeysOnly: true, Limit: 1}, Permit: placementpb.Unchecked})
	if err != nil {
		return err
	}
	listed, err := n.listLeases(t, tenant.Id)
	if keys := max(found.Range.Count, int64(len(found.Range.Kvs))); err == nil && (keys > 0 || len(listed.LeaseIds) > 0) {
		return unfit("tenant %q is not empty (keys: %d, leases: %d); move into a new tenant", tenant.Name, keys, len(listed.LeaseIds))
	}
	return err
}

// runAdmitted runs a request within the tenant's quota, and its share of the node.
func (n *Node) runAdmitted(t *background.Task, tenant *placementpb.Tenant, req *mvcc.Request) (_ *mvcc.Result, err error) {
	sent := false
	if charge := n.Quotas.Enter(req); charge != nil {
		defer func() { charge.Done(sent && err != nil && !errors.Is(err, router.ErrStalePermit)) }()
		if !charge.Admitted() {
			if err := charge.Wait(t, ingest.Timeout); errors.Is(err, quota.ErrPrefixFull) {
				return nil, fmt.Errorf("the source has outgrown the quota of tenant %q; raise that with `hawser quota set`", tenant.Name)
			} else if err != nil {
				return nil, err
			}
		}
	}
	classified := *req
	classified.Classify(mvcc.Client{Principal: "tenant " + tenant.Name})
	ticket, err := n.Admission.Submit(admission.ForKeys(&classified))
	if err != nil {
		return nil, err
	}
	defer ticket.Done(false) // The latency of a batch says nothing about that of clients' requests.
	if err := background.AwaitErr(t, ingest.Timeout, func(done func(error)) func() { ticket.WhenDecided(done); return nil }); err != nil {
		return nil, err
	}
	sent = true
	return ingest.Run(t, n.Router, req)
}

func (n *Node) listLeases(t *background.Task, tenant uint64) (*placementpb.FollowResult, error) {
	return ask(t, func(done func(*placementpb.FollowResult, error)) func() {
		return n.Sequencer.Follow(&placementpb.FollowRequest{Tenant: tenant, ListLeases: true}, done)
	})
}

// ask is repeat for a request whose rejection with a reason is an error.
func ask[T ingest.Answer](t *background.Task, send func(done func(T, error)) (withdraw func())) (T, error) {
	res, err := ingest.Repeat(t, send)
	if reason := res.GetReason(); err == nil && reason != 0 {
		err = fmt.Errorf("the sequencer has rejected a request: %s", reason)
	}
	return res, err
}
