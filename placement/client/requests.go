package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// NewOwner returns an owner of latches that was never used, of the current
// session (R7).
func (c *Client) NewOwner() *placementpb.TxnID {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.lastOwner++
	return &placementpb.TxnID{NodeId: c.cfg.NodeID, Session: c.mu.session, Number: c.mu.lastOwner}
}

// Commit asks S to decide a transaction (R7). Its owner is from NewOwner and is
// committed once. An owner of an older session is refused, which releases its
// latches.
func (c *Client) Commit(txn *placementpb.TxnCommit, done func(*placementpb.TxnResult, error)) (withdraw func()) {
	return ask(c, once, nil, &placementpb.ToSequencer_TxnCommit{TxnCommit: txn}, (*placementpb.FromSequencer).GetTxn, done)
}

// Abort asks S never to commit the owner.
func (c *Client) Abort(owner *placementpb.TxnID) {
	c.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnAbort{
		TxnAbort: &placementpb.TxnAbort{Owner: owner}}})
}

// Split asks S to split the range that holds the key at the key (R11).
func (c *Client) Split(permit uint64, key []byte, done func(*placementpb.SplitResult, error)) (withdraw func()) {
	q := &placementpb.SplitRequest{Key: key, Permit: permit}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_Split{Split: q}, (*placementpb.FromSequencer).GetSplit, done)
}

// SplitAutomatically requests a split that the planner has ordered, and may later merge away.
func (c *Client) SplitAutomatically(key []byte, done func(*placementpb.SplitResult, error)) (withdraw func()) {
	q := &placementpb.SplitRequest{Key: key, Permit: placementpb.Unchecked, Automatic: true}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_Split{Split: q}, (*placementpb.FromSequencer).GetSplit, done)
}

// ChangeAuth asks S to change authentication, as the user (R9). The change must not
// change any more.
func (c *Client) ChangeAuth(user string, change *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) (withdraw func()) {
	q := &placementpb.AuthRequest{User: user, Change: change}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_Auth{Auth: q}, (*placementpb.FromSequencer).GetAuth, done)
}

// Alarm asks S which alarms are raised, or to raise or disarm one (etcd/MA1). It is
// asked again when the session changes before the answer: to do it twice is to do it
// once, but Changed may then be of the second time.
func (c *Client) Alarm(action placementpb.AlarmAction, alarm *placementpb.Alarm, done func(*placementpb.AlarmResult, error)) (withdraw func()) {
	q := &placementpb.AlarmRequest{Action: action, Alarm: alarm}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Alarm{Alarm: q}, (*placementpb.FromSequencer).GetAlarm, done)
}

// Times asks for the dates of the revisions from one on. It is retried when the session changes before the answer.
func (c *Client) Times(first int64, done func(*placementpb.TimesResult, error)) (withdraw func()) {
	q := &placementpb.TimesRequest{FirstRevision: first}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Times{Times: q}, (*placementpb.FromSequencer).GetTimes, done)
}

// Register tells S what this node is, or asks who the nodes are if node is nil. It is
// asked again when the session changes before the answer. The node must not change any
// more.
func (c *Client) Register(node *placementpb.Node, done func(*placementpb.NodeResult, error)) (withdraw func()) {
	q := &placementpb.NodeRegister{Node: node}
	return ask(c, repeated, &q.Id, &placementpb.ToSequencer_Node{Node: q}, (*placementpb.FromSequencer).GetNode, done)
}

// Compact asks S to raise the compacted revision (R9, etcd/C1), or floors (R15). It fills in the id.
func (c *Client) Compact(r *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) (withdraw func()) {
	q := &placementpb.CompactRequest{Revision: r.Revision, Permit: r.Permit, Tenant: r.Tenant, Writer: r.Writer, Retention: r.Retention}
	return ask(c, once, &q.Id, &placementpb.ToSequencer_Compact{Compact: q}, (*placementpb.FromSequencer).GetCompact, done)
}
