package main

import (
	"cmp"
	"slices"
	"time"
	"unique"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The files authors*.go find in audit logs who made a change. They name an author only if a record proves it: the call
// made that revision of this history, and it may have done that to that key.

// Author is who made a call.
type Author struct {
	User   string `json:"user"`
	Tenant string `json:"tenant,omitempty"`
	// Address is escaped as in the log. It is empty if the records of the call disagree on it.
	Address string `json:"address"`
}

// origin is what many records share.
type origin struct {
	Author
	// prefix is the tenant's. Release 0.8.0 records neither it nor the cluster and its incarnation.
	prefix               string
	cluster, incarnation uint64
}

// auditedCall is the record of a call that made a revision.
type auditedCall struct {
	revision, unixMs int64
	origin           unique.Handle[origin]
	writes
}

// authorIndex has the calls that changed keys. The zero value is empty. It is not safe for concurrent use.
type authorIndex struct {
	calls  []auditedCall
	sorted bool
}

// authoredChange is what an author is sought for.
type authoredChange struct {
	// Key is as it is stored, with any tenant's prefix.
	Key      []byte
	Revision int64
	Delete   bool
	// After and By bound its date, unless they are zero.
	After, By time.Time
}

// Of returns the author of a change in a cluster, whose provenance may be unknown. It returns nil unless the
// records with the highest proof agree on the user.
func (x *authorIndex) Of(change authoredChange, cluster *adminpb.Provenance) (author *Author) {
	if !x.sorted {
		slices.SortFunc(x.calls, func(a, b auditedCall) int { return cmp.Compare(a.revision, b.revision) })
		x.sorted = true
	}
	first, _ := slices.BinarySearchFunc(x.calls, change.Revision, func(c auditedCall, revision int64) int { return cmp.Compare(c.revision, revision) })
	best := unproven
	for i := first; i < len(x.calls) && x.calls[i].revision == change.Revision; i++ {
		c := &x.calls[i]
		switch p, a := c.proof(change, cluster), c.origin.Value().Author; {
		case p == unproven || p < best:
		case p > best:
			best, author = p, new(a)
		case author == nil || a.User != author.User || a.Tenant != author.Tenant:
			author = nil
		case a.Address != author.Address:
			author.Address = ""
		}
	}
	return author
}

// proof says how a call is known to belong to the history of a change. The higher proof prevails.
type proof int

const (
	unproven proof = iota
	byDate
	byIncarnation
)

const (
	// clockSlack is how far the clocks of a cluster's servers may differ, and answerSlack how long after its
	// revision a call may end. They apply where only the date tells two histories apart.
	clockSlack, answerSlack = 2 * time.Second, 30 * time.Second
	// wideSlack takes their place where the history is known, and allows for a wrong clock or a follower's lag.
	wideSlack = 5 * time.Minute
)

// proof judges a call that has the revision of a change.
func (c *auditedCall) proof(change authoredChange, cluster *adminpb.Provenance) proof {
	o := c.origin.Value()
	prefix := o.prefix
	if o.Tenant != "" && prefix == "" {
		if prefix = string(cluster.GetTenantPrefixes()[o.Tenant]); prefix == "" {
			return unproven
		}
	}
	if len(change.Key) < len(prefix) || string(change.Key[:len(prefix)]) != prefix || !c.include(change.Key[len(prefix):], change.Delete) {
		return unproven
	}
	p, early, late := byDate, clockSlack, answerSlack
	switch {
	case o.cluster == 0:
	case o.cluster == cluster.SourceClusterId && change.Revision <= cluster.CopiedUpTo:
		early = wideSlack
	case o.cluster != cluster.ClusterId:
		return unproven
	case o.incarnation == 0: // The call may precede the cluster's first upgrade, which draws it.
	case o.incarnation != cluster.Incarnation:
		return unproven
	default:
		p, early, late = byIncarnation, wideSlack, wideSlack
	}
	// Without an earliest date, the call may precede a restore that has used its revision again.
	at := time.UnixMilli(c.unixMs)
	if p == byDate && change.After.IsZero() || at.Add(early).Before(change.After) || !change.By.IsZero() && at.After(change.By.Add(late)) {
		return unproven
	}
	return p
}
