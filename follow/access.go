package follow

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file keeps the copy's users from reading keys of another time (R16). A key that a user may
// read never gets ahead of the users. The users may get ahead of the keys, and their dates show that.

// userOrder is a cluster's state for that rule.
type userOrder struct {
	// covered is a revision up to which the copy has all changes of the users.
	covered atomic.Int64
	// replacing is set from the arrival of other users until the copy has some. All keys wait meanwhile.
	replacing atomic.Bool
	// blind is set if the source cannot report changes of its users. No key waits then.
	blind atomic.Bool

	// The fields below belong to the task that applies the stream.

	// readable covers the grants of users.
	users    *auth.State
	readable func(key, rangeEnd []byte) bool
	// fetchDue limits the fetches to half of the time.
	fetchDue time.Time
}

// probeTimeout lets a refusal arrive within the timeout of the operator's command.
const probeTimeout = 500 * time.Millisecond

var errUsersOvertaken = errors.New("the source's users have changed again during their download")

// awaitUsers returns once the copy has every change of the users that precedes the events, or at once if
// only root may read these.
func (c *clusterCopy) awaitUsers(t *background.Task, events []*mvccpb.Event) error {
	o := &c.order
	if len(events) == 0 {
		return nil
	}
	// The session has just stored received. admitUsers does the two steps in the other order, so one of the tasks notices the other.
	last, replacing := events[len(events)-1].Kv.ModRevision, o.replacing.Load()
	if users := c.Users(); users != o.users {
		o.users, o.readable = users, auth.Coverage(users.Grants())
	}
	readable := func(e *mvccpb.Event) bool { return o.readable(e.Kv.Key, nil) }
	if o.blind.Load() || last <= o.covered.Load() || !replacing && !slices.ContainsFunc(events, readable) {
		return nil
	}
	if rest := min(o.fetchDue.Sub(t.Now()), maxBackoff); rest > 0 {
		if _, current, err := c.hasSourceUsers(t); err != nil || current {
			return err
		}
		if !c.Pause(t, rest) {
			return ErrEnded
		}
	}
	began := t.Now()
	fetched, _, err := c.copyAuth(t, false)
	if now := t.Now(); fetched && err != nil {
		c.backoffs.apply.worked(began, now, min(now.Sub(began), maxBackoff))
	} else if fetched {
		o.fetchDue = now.Add(now.Sub(began))
	}
	return err
}

// admitUsers dates the users of a snapshot. It rejects them if the copy has later keys, which they may
// have lost by then, and if they would open the copy to anonymous clients. The caller stores them and then calls usersStored.
func (c *clusterCopy) admitUsers(t *background.Task, from *load.SnapshotAuth) error {
	if from.State == nil {
		return nil
	}
	if url := c.anyOpenURL(); url != "" && c.record.Source.GetRefuseAnonymous() && !from.State.GetHeader().GetEnabled() {
		return fmt.Errorf("the source has authentication off and demands certificates, and this cluster admits clients without one at %s; "+
			"turn authentication on there, demand certificates here, or repeat `hawser follow start` with --allow-anonymous", url)
	}
	users, err := auth.FromSnapshot(from.State)
	if err != nil || len(users.Grants()) == 0 {
		return err
	}
	from.State = users.DatedAfter(c.Users(), from.At).Snapshot()
	c.order.replacing.Store(true)
	if max(c.received.Load(), c.writer.Revision()) <= from.At {
		return nil
	}
	status, err := c.source.Auth(t)
	if err == nil && status.Revision != 0 && status.Revision != from.Revision {
		return errUsersOvertaken
	}
	return err
}

func (o *userOrder) usersStored(from load.SnapshotAuth) {
	o.covered.Store(from.At)
	o.replacing.Store(false)
}

// checkExposure refuses to promote a copy at a revision if a user may read keys there that it never
// could at the source.
func (a clusterRules) checkExposure(t *background.Task, record *adminpb.FollowRecord, revision int64) error {
	exposed, answers := access.ExposureReport{}, true
	for _, g := range a.cfg.Users().Grants() {
		probe := &pb.RangeRequest{Key: g.Start, RangeEnd: g.RangeEnd(), Limit: 1, KeysOnly: true, Serializable: true}
		switch {
		case g.Since > revision: // Any key may have been deleted before the grant.
		case record.AuthBlind && record.AuthAt < revision:
			probe.MinModRevision = record.AuthAt + 1
		default:
			continue
		}
		if answers { // Only one probe waits for a range that is unavailable.
			found, err := background.Await(t, probeTimeout, func(done func(*pb.RangeResponse, error)) func() {
				t.Group().Go(func(t *background.Task) { done(a.cfg.Cluster.Range(t, probe)) })
				return nil
			})
			if answers = err == nil; answers && len(found.Kvs) == 0 && found.Header.GetRevision() >= revision {
				continue
			}
		}
		exposed[g.User] = g
	}
	cause := fmt.Sprintf("this copy has the keys of revision %d and the users of another moment", revision)
	return exposed.Err(cause, "let it catch up if the source can return")
}

// checkOpenPort refuses a promotion that would open the copy to the anonymous clients whom the follower refuses.
func (a clusterRules) checkOpenPort(t *background.Task, r *adminpb.PromoteRequest) error {
	url := a.cfg.anyOpenURL()
	if url == "" || r.AllowAnonymous || a.cfg.Users().Enabled() {
		return nil
	}
	current, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return err
	}
	if record := RecordOf(current.State); !record.EverLoaded || !record.Source.GetRefuseAnonymous() {
		return nil
	}
	return risk.Check(risk.New(risk.AllowAnonymous, false, "the source demands a credential, and this cluster admits clients without one at %s, so "+
		"anybody there could read and write all keys after the promotion; give every server here only https URLs with --client-cert-auth", url))
}
