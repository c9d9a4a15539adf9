package follow

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// clusterCopy is the whole cluster as a session's target (R14). It has the source's history, and its users.
type clusterCopy struct {
	*Session
	ingests *ingest.Writer
	order   userOrder
	// authTurn keeps two tasks from copying the users at the same time.
	authTurn background.Lock
	// floors are the last that were copied. They belong to the poll of compactions.
	floors placementpb.Floors
}

func newClusterCopy(s *Session, w *ingest.Writer) (Target, Copy) {
	c := &clusterCopy{Session: s, ingests: w}
	c.order.blind.Store(s.record.GetAuthBlind())
	return c, w
}

func (c *clusterCopy) LoadCopy(t *background.Task) (witnessed bool, err error) {
	if witnessed, err = c.Prepare(t, c.loadSnapshot); err != nil {
		return false, err
	}
	return c.ReplayBacklog(t, witnessed, c.replay)
}

// Pacer never rests, because a follower has no writes of its own to give way to.
func (*clusterCopy) Pacer(*background.Task) func() { return func() {} }

// AddToReport adds nothing, because the revision of a cluster says how far its copy has come.
func (*clusterCopy) AddToReport(*Draft) {}

// SourceDates returns all of them, so that a forced promotion also passes a restore of the source that it has not seen.
func (c *clusterCopy) SourceDates(t *background.Task) (clock.Marks, error) { return c.source.Dates(t) }

// loadSnapshot brings the keys and the users to those of a snapshot. It loads a Hawser or a tenant in parts if either cluster lacks the scratch space for that.
func (c *clusterCopy) loadSnapshot(t *background.Task) error {
	if err := c.HoldForLoad(t); err != nil {
		return err
	}
	applying := false
	err := c.LoadWith(t, func(snapshot *load.Snapshot, opts load.Options) error {
		opts.CheckSpace = func(bytes int64) error {
			share, err := c.checkSpace(t, bytes)
			if err == nil {
				err = requireShare(opts.Space, share)
			}
			return err
		}
		report := opts.Progress
		opts.Progress = func(p load.Progress) {
			applying = applying || p.Stage == load.Applying
			report(p)
		}
		return c.writeWithUsers(t, snapshot, func() error { return load.Load(t, c.ingests, snapshot, opts) })
	})
	// A writer that has begun may hold half of a revision, so only the next session can go on.
	if !errors.Is(err, scratch.ErrNoSpace) || applying || !c.identity.Hawser {
		return err
	}
	c.Logger.Info("loading the source in parts, because its snapshot does not fit on one disk", zap.Error(err))
	var parts load.Parts
	return c.loadInParts(t, func(snapshot *load.Snapshot, opts load.Options) (complete bool, err error) {
		opts.CheckSpace = func(bytes int64) error {
			_, err := c.checkSpace(t, bytes)
			return err
		}
		err = c.writeWithUsers(t, snapshot, func() (err error) {
			complete, err = parts.LoadPart(t, c.ingests, snapshot, opts)
			return err
		})
		return complete, err
	})
}

// writeWithUsers admits the users of a snapshot, and has write load them with its keys.
func (c *clusterCopy) writeWithUsers(t *background.Task, snapshot *load.Snapshot, write func() error) error {
	if err := c.BeginWriting(t); err != nil {
		return err
	}
	if err := c.admitUsers(t, &snapshot.Auth); err != nil {
		return err
	}
	err := write()
	if _, isLoss := errors.AsType[*load.LossError](err); snapshot.Lineage == load.Restored && errors.Is(err, ingest.ErrDiverged) && !isLoss {
		err = fmt.Errorf("%w, so the source was restored or replaced", err)
	}
	if err != nil {
		return fmt.Errorf("load the snapshot: %w", err)
	}
	c.order.usersStored(snapshot.Auth)
	c.logAuthWarnings(snapshot.Auth)
	return nil
}

// replay takes a backlog from a snapshot. Users come before keys, so that the data is never less protected than at the source.
func (c *clusterCopy) replay(t *background.Task) error {
	return c.ReplaySnapshot(t, func(snapshot *load.Snapshot) error {
		if _, err := c.replaceUsers(t, snapshot.Auth); err != nil {
			return err
		}
		return c.writer.SetLeases(t, snapshot.Leases)
	})
}

// Apply also copies the users, and keeps each batch behind them.
func (c *clusterCopy) Apply(t *background.Task, witnessed bool) error {
	from, forwards := c.writer.Revision(), c.first.State.Forward
	if err := c.GoLive(t, from, c.copyCompaction); err != nil {
		return err
	}
	c.poll(t, jobAuth, c.authPoll(t.Now()))
	if c.identity.Host != 0 && forwards {
		// Linearizable reads wait for the source's revision, and those of a tenant's neighbours have no event that would bring them.
		c.Every(t, progressInterval, func(*background.Task) { c.requestProgress() })
	}
	return c.ApplyStream(t, from, witnessed, func(standby.SourceChanges) {}, func(batch standby.SourceChanges, arrived time.Time) error {
		if err := c.awaitUsers(t, batch.Events); err != nil {
			return err
		}
		err := c.Commit(t, batch.Events, batch.Through)
		if err == nil && !forwards {
			c.Pause(t, BatchInterval-t.Now().Sub(arrived))
		}
		return err
	})
}

// Promote also requires that the copy has the source's last users.
func (c *clusterCopy) Promote(t *background.Task, a *Attempt) error {
	if a.Step == stepComparing {
		if err := a.compareAndVisit(t, c.checkShown); err != nil {
			return err
		}
		if _, _, err := c.copyAuth(t, true); err != nil {
			return err
		}
	}
	if err := a.Fence(t); err != nil {
		return err
	}
	if known, current, err := c.hasSourceUsers(t); err != nil {
		return err
	} else if known && !current {
		return errors.New("the source's users or roles changed during the promotion")
	}
	if err := a.Confirm(t); err != nil {
		return err
	}
	return a.Commit(t, func(*Draft) {})
}

// checkShown finds the keys that release 0.6.0 has copied, here or at the source, without their source revisions (R18).
func (c *clusterCopy) checkShown(p page) error {
	for i, kv := range p.ours {
		if importmark.Shown(kv) == importmark.Shown(p.theirs[i]) {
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

// ExplainHalt records the ways out. A cluster cannot take back a revision, so it can give up only the changes that a load
// can undo with later ones.
func (*clusterCopy) ExplainHalt(d *Draft, cause error) {
	d.Record.Halted, d.Record.KeysAtRisk = Storable(cause.Error()), 0
	if errors.Is(cause, load.ErrLostWrites) || errors.Is(cause, mvcc.ErrTooLarge) { // They name their own way out.
		return
	}
	d.Record.Diverged = true
	giveUp := startOverAdvice
	if loss, ok := errors.AsType[*load.LossError](cause); ok {
		d.Record.KeysAtRisk, giveUp = loss.Keys, "repeat `hawser follow start` with --discard"
	}
	d.Record.Halted += "; " + keepAdvice + "; to give it up, " + giveUp
}
