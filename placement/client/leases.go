package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// GrantLease asks S for a lease of so many seconds (R8). It counts against the user's limit, and records the
// tenant unless that is 0 (R15). After ErrSessionOver it may have been granted.
func (c *Client) GrantLease(user string, tenant uint64, lease, ttl int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func()) {
	q := &placementpb.LeaseGrant{Lease: lease, Ttl: ttl, User: user, Tenant: tenant}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_LeaseGrant{LeaseGrant: q}, (*placementpb.FromSequencer).GetLease, done)
}

// KeepLeaseAlive asks S to renew a lease. It is asked again when the session changes
// before the answer, as the other questions about leases are.
func (c *Client) KeepLeaseAlive(lease int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func()) {
	q := &placementpb.LeaseKeepAlive{Lease: lease}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_LeaseKeepAlive{LeaseKeepAlive: q}, (*placementpb.FromSequencer).GetLease, done)
}

// QueryLease asks how long a lease lives, and in which spans it is used.
func (c *Client) QueryLease(lease int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func()) {
	q := &placementpb.LeaseQuery{Lease: lease}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_LeaseQuery{LeaseQuery: q}, (*placementpb.FromSequencer).GetLease, done)
}

// ListLeases asks for the ids of all leases.
func (c *Client) ListLeases(done func(*placementpb.LeaseListed, error)) (withdraw func()) {
	q := &placementpb.LeaseList{}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_LeaseList{LeaseList: q}, (*placementpb.FromSequencer).GetLeases, done)
}

// CloseLeases closes leases for their revoke by the owner, which is of the current session
// (NewOwner); expired: if S still counts them as expired. The answer names the spans
// in which they are used, and if they are several those that are closed. The owner commits
// their revoke, or opens them.
func (c *Client) CloseLeases(leases []int64, owner *placementpb.TxnID, expired bool, done func(*placementpb.LeaseAnswer, error)) (withdraw func()) {
	q := &placementpb.LeaseClose{Leases: leases, Owner: owner, Expired: expired}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_LeaseClose{LeaseClose: q}, (*placementpb.FromSequencer).GetLease, done)
}

// OpenLeases opens leases that the owner has closed and does not revoke. Without the
// owner's session they are open.
func (c *Client) OpenLeases(leases []int64, owner *placementpb.TxnID) {
	c.Send(&placementpb.ToSequencer{Session: owner.Session, Body: &placementpb.ToSequencer_LeaseOpen{
		LeaseOpen: &placementpb.LeaseOpen{Leases: leases, Owner: owner}}})
}

// QueryLeases is Query that also asks which of the leases do not live.
func (c *Client) QueryLeases(permit uint64, ranges []*placementpb.RangeEpoch, leases []int64, done func(*placementpb.QueryAnswer, error)) (withdraw func()) {
	q := &placementpb.Query{Ranges: ranges, Leases: leases, Permit: permit}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Query{Query: q}, (*placementpb.FromSequencer).GetQuery, done)
}
