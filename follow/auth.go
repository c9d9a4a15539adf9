package follow

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A source that cannot report changes of its users is asked for a snapshot at most once per
// blindAuthPoll, and for one part in blindAuthRest of the time.
const (
	blindAuthPoll = time.Minute
	blindAuthRest = 100
)

// authPoll returns the step of the poll that decides when a cluster fetches the users.
func (c *clusterCopy) authPoll(began time.Time) func(*background.Task) (time.Duration, error) {
	// blindDue is when a source that cannot report changes is next asked. urgentDue is the earliest
	// fetch for forwarded calls that wait for the users; it is not subject to the back-off.
	var blindDue, urgentDue time.Time
	var lastErr error
	if c.record.AuthRevision != 0 || c.first.State.Mode == modeLoading {
		blindDue = began.Add(blindAuthPoll)
	}
	return func(t *background.Task) (time.Duration, error) {
		began, outdated := t.Now(), RecordOf(c.Cluster.State()).AuthOutdated
		if urgent := outdated && !began.Before(urgentDue); !urgent && c.backoffs.auth.left(began) > 0 {
			return 0, lastErr
		}
		fetched, changed, err := c.copyAuth(t, outdated || !began.Before(blindDue))
		if lastErr = err; !fetched {
			return 0, err
		}
		now := t.Now()
		took := now.Sub(began)
		if err != nil {
			took = min(took, maxBackoff) // The source may have hung rather than worked.
		}
		c.backoffs.auth.worked(began, now, took)
		blindDue, urgentDue = now.Add(max(blindAuthPoll, blindAuthRest*took)), now.Add(took)
		if err != nil || outdated && !changed {
			urgentDue = c.backoffs.auth.due
		}
		return 0, err
	}
}

// copyAuth fetches a snapshot if the users or roles have changed. blind says whether to do so when
// the source cannot tell.
func (c *clusterCopy) copyAuth(t *background.Task, blind bool) (fetched, changed bool, err error) {
	release, ok := c.take(t, &c.authTurn)
	if !ok {
		return false, false, ErrEnded
	}
	defer release()
	known, current, err := c.hasSourceUsers(t)
	if err == nil && (!known || current) {
		err = c.setBlind(t, !known)
	}
	if err != nil || known && current || !known && !blind {
		return false, false, err
	}
	auth, err := c.source.AuthSnapshot(t, c.Load)
	if err != nil {
		return true, false, fmt.Errorf("fetch a snapshot for the source's users: %w", err)
	}
	changed, err = c.replaceUsers(t, auth)
	return true, changed, err
}

// setBlind records whether the source cannot report changes of its users, before any key relies on that.
func (c *clusterCopy) setBlind(t *background.Task, blind bool) error {
	if c.order.blind.Load() == blind {
		return nil
	}
	err := c.update(t, func(d *Draft) error {
		d.Record.AuthBlind = blind
		return nil
	})
	if err == nil {
		c.order.blind.Store(blind)
	}
	return err
}

// replaceUsers replaces the users and roles with those of a snapshot.
func (c *clusterCopy) replaceUsers(t *background.Task, auth load.SnapshotAuth) (changed bool, err error) {
	if err := c.admitUsers(t, &auth); err != nil {
		return false, err
	}
	if auth.State != nil {
		if err := c.ingests.Ingest(t, &placementpb.Ingest{Auth: auth.State}); err != nil {
			return false, fmt.Errorf("copy the source's users: %w", err)
		}
	}
	c.order.usersStored(auth)
	err = c.update(t, func(d *Draft) error {
		changed = d.setAuth(auth) || changed
		return nil
	})
	if changed {
		c.Logger.Info("copied the source's users and roles", zap.Uint64("auth-revision", auth.Revision))
		c.logAuthWarnings(auth)
	}
	return changed, err
}

// hasSourceUsers reports whether the source can tell, and if so whether the copy has its current users.
func (c *clusterCopy) hasSourceUsers(t *background.Task) (known, current bool, err error) {
	status, err := c.source.Auth(t)
	if err != nil {
		return false, false, fmt.Errorf("read the source's auth revision: %w", err)
	}
	here, err := c.Cluster.Read(t)
	if err != nil {
		return false, false, err
	}
	record := RecordOf(here.State)
	// The record is written after the users, so an interrupted load may have left older ones than it names.
	older := c.Users().Revision() < status.Revision
	return status.Revision != 0, !older && status == AuthStatus{record.AuthRevision, record.AuthEnabled}, nil
}

func (d *Draft) setAuth(auth load.SnapshotAuth) (changed bool) {
	before := AuthStatus{d.Record.AuthRevision, d.Record.AuthEnabled}
	d.Record.AuthRevision, d.Record.AuthEnabled = auth.Revision, auth.State.GetHeader().GetEnabled()
	d.Record.AuthOutdated, d.Record.AuthAt = false, auth.At
	return before != AuthStatus{d.Record.AuthRevision, d.Record.AuthEnabled}
}

func (c *clusterCopy) logAuthWarnings(auth load.SnapshotAuth) {
	for _, warning := range auth.Warnings {
		c.Logger.Warn("the copy of the source's users and roles differs", zap.String("difference", warning))
	}
}
