package follow

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// clusterCopy is the whole cluster as a session's target (R14). It has the source's history, and its users.
type clusterCopy struct {
	*session
	ingests *ingest.Writer
	order   userOrder
	// authTurn keeps two tasks from copying the users at the same time.
	authTurn background.Lock
	// floors are the last that were copied. They belong to the poll of compactions.
	floors placementpb.Floors
}

func newClusterCopy(s *session, w *ingest.Writer) target {
	c := &clusterCopy{session: s, ingests: w}
	s.writer, s.read = w, s.Cluster.Range
	c.order.blind.Store(s.record.GetAuthBlind())
	return c
}

func (c *clusterCopy) load(t *background.Task) (witnessed bool, err error) {
	if witnessed, err = c.prepare(t, c.loadSnapshot); err != nil {
		return false, err
	}
	return c.replayBacklog(t, witnessed, c.replay)
}

// pacer never rests, because a follower has no writes of its own to give way to.
func (*clusterCopy) pacer(*background.Task) func() { return func() {} }

// sourceDates returns all of them, so that a forced promotion also passes a restore of the source that it has not seen.
func (c *clusterCopy) sourceDates(t *background.Task) (clock.Marks, error) { return c.source.Dates(t) }

// loadSnapshot brings the keys and the users to those of a snapshot.
func (c *clusterCopy) loadSnapshot(t *background.Task) error {
	if err := c.holdForLoad(t); err != nil {
		return err
	}
	return c.loadWith(t, func(snapshot *load.Snapshot, opts load.Options) error {
		if err := c.beginWriting(t); err != nil {
			return err
		}
		if err := c.admitUsers(t, &snapshot.Auth); err != nil {
			return err
		}
		err := load.Load(t, c.ingests, snapshot, opts)
		if _, isLoss := errors.AsType[*load.LossError](err); snapshot.Lineage == load.Restored && errors.Is(err, ingest.ErrDiverged) && !isLoss {
			err = fmt.Errorf("%w, so the source was restored or replaced", err)
		}
		if err != nil {
			return fmt.Errorf("load the snapshot: %w", err)
		}
		c.order.usersStored(snapshot.Auth)
		c.logAuthWarnings(snapshot.Auth)
		return nil
	})
}

// replay takes a backlog from a snapshot. Users come before keys, so that the data is never less protected than at the source.
func (c *clusterCopy) replay(t *background.Task) error {
	return c.replaySnapshot(t, func(snapshot *load.Snapshot) error {
		if _, err := c.replaceUsers(t, snapshot.Auth); err != nil {
			return err
		}
		return c.writer.SetLeases(t, snapshot.Leases)
	})
}

// apply also copies the users, and keeps each batch behind them.
func (c *clusterCopy) apply(t *background.Task, witnessed bool) error {
	from, forwards := c.writer.Revision(), c.first.State.Forward
	if err := c.goLive(t, from, c.copyCompaction); err != nil {
		return err
	}
	c.poll(t, jobAuth, c.authPoll(t.Now()))
	if c.identity.Host != 0 && forwards {
		// Linearizable reads wait for the source's revision, and those of a tenant's neighbours have no event that would bring them.
		c.every(t, progressInterval, func(*background.Task) { c.requestProgress() })
	}
	return c.applyStream(t, c.stream.Next, from, witnessed, func(batch standby.SourceChanges, arrived time.Time) error {
		if err := c.awaitUsers(t, batch.Events); err != nil {
			return err
		}
		err := c.commit(t, batch.Events, batch.Through)
		if err == nil && !forwards {
			c.pause(t, batchInterval-t.Now().Sub(arrived))
		}
		return err
	})
}

// promote also requires that the copy has the source's last users.
func (c *clusterCopy) promote(t *background.Task, a *attempt) error {
	if a.Step == stepComparing {
		if err := a.compare(t, c.checkShown); err != nil {
			return err
		}
		if _, _, err := c.copyAuth(t, true); err != nil {
			return err
		}
	}
	if err := a.fence(t); err != nil {
		return err
	}
	if known, current, err := c.hasSourceUsers(t); err != nil {
		return err
	} else if known && !current {
		return errors.New("the source's users or roles changed during the promotion")
	}
	if err := a.confirm(t); err != nil {
		return err
	}
	return a.commit(t, nil)
}

// checkShown finds the keys that release 0.6.0 has copied, here or at the source, without their source revisions (R18).
func (c *clusterCopy) checkShown(p page) error {
	for i, kv := range p.ours {
		if wire.Shown(kv) == wire.Shown(p.theirs[i]) {
			continue
		}
		if t := tenancy.TenantAt(c.Users().Tenants(), kv.Key); t.GetSourceRevisions() {
			return fmt.Errorf("tenant %q would see other mod revisions here than at the source, because release 0.6.0 has "+
				"copied its import without them; follow the source from an empty cluster, and promote that one", t.Name)
		}
	}
	return nil
}

// startOverAdvice ends the reason of a halt from which no load is known to lead out.
const startOverAdvice = "follow the source from an empty cluster"

// isContradicted reports whether a cluster has halted because the source has another version of a key in the copy's own
// revisions. No load can undo that.
func isContradicted(record *adminpb.FollowRecord) bool {
	return strings.Contains(record.Halted, ingest.ErrDiverged.Error()) && strings.HasSuffix(record.Halted, startOverAdvice)
}

// explainHalt records the ways out. A cluster cannot take back a revision, so it can give up only the changes that a load
// can undo with later ones.
func (*clusterCopy) explainHalt(d *draft, cause error) {
	d.record.Halted, d.record.KeysAtRisk = storable(cause.Error()), 0
	if errors.Is(cause, load.ErrLostWrites) || errors.Is(cause, mvcc.ErrTooLarge) { // They name their own way out.
		return
	}
	d.record.Diverged = true
	giveUp := startOverAdvice
	if loss, ok := errors.AsType[*load.LossError](cause); ok {
		d.record.KeysAtRisk, giveUp = loss.Keys, "repeat `hawser follow start` with --discard"
	}
	d.record.Halted += "; " + keepAdvice + "; to give it up, " + giveUp
}
