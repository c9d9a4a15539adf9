package follow

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// Requests are held only once the copy is less than closeLag behind, which may take catchUpTimeout.
	closeLag       = 500 * time.Millisecond
	catchUpTimeout = time.Minute
	drainTimeout   = 5 * time.Second
)

// QuietWindow is how long an etcd source must have no other client's call before a promotion. It exceeds the usual
// periods of polls and leader elections, which are 2 to 10 s.
const QuietWindow = 15 * time.Second

var errBehind = errors.New("this copy does not catch up with the source")

// Attempt is one try at a promotion, from the step at which the session has found it. A target calls Compare if that
// is STEP_COMPARING, and then Fence, Confirm and Commit.
type Attempt struct {
	*Session
	*adminpb.FollowPromotion
	token uint64
	// final is the fenced source's last revision.
	final int64
	// releaseLeases ends the turn that Fence has taken.
	releaseLeases func()
}

// runAttempt runs an attempt from its step to its end. After a failure the session goes on.
func (s *Session) runAttempt(t *background.Task, p *adminpb.FollowPromotion) error {
	a := &Attempt{Session: s, FollowPromotion: proto.CloneOf(p), token: s.record.FenceBase + p.Attempt, releaseLeases: func() {}}
	cause := s.target.Promote(t, a)
	a.releaseLeases()
	if cause == nil {
		s.End(nil)
		return nil
	}
	if s.ended() || t.Stopped() || halts(cause) || errors.Is(cause, ingest.ErrDeposed) {
		return cause
	}
	// The promotion may have committed after all. It has then deposed this writer, and the update fails.
	var record *adminpb.FollowRecord
	if err := s.update(t, func(d *Draft) error {
		d.FailPromotion(cause.Error(), s.date(t))
		record = d.Record
		return nil
	}); err != nil {
		return fmt.Errorf("%v; then: %w", cause, err)
	}
	s.Logger.Warn("the promotion failed; the source remains the only writer", zap.Uint64("attempt", p.Attempt), zap.Error(cause))
	return s.sweep(t, s.source, record)
}

// Compare does the work that grows with the store, before any request is held.
func (a *Attempt) Compare(t *background.Task) error { return a.compareAndVisit(t, anyPage) }

// compareAndVisit is Compare, and passes each page of keys to visit.
func (a *Attempt) compareAndVisit(t *background.Task, visit func(page) error) (err error) {
	if a.identity.Proxy {
		return errProxy
	}
	if err := a.sweep(t, a.source, RecordOf(a.Cluster.State())); err != nil {
		return err
	}
	if err := a.checkFences(t, a.token, false); err != nil {
		return err
	}
	if err := a.source.MayFence(t); err != nil {
		return err
	}
	if err := a.catchUp(t); err != nil {
		return err
	}
	leased := map[int64][]byte{}
	if a.ComparedKeys, err = a.compareAll(t, func(p page) error {
		for _, kv := range p.ours {
			if kv.Lease != 0 && a.identity.Host != 0 {
				leased[kv.Lease] = bytes.Clone(kv.Key)
			}
		}
		return visit(p)
	}); err != nil {
		return err
	}
	if err := a.checkOwnLeases(t, leased); err != nil {
		return err
	}
	release, ok := a.take(t, &a.leasesTurn)
	if !ok {
		return ErrEnded
	}
	defer release()
	_, err = a.copyLeases(t, true)
	return err
}

// hold leaves as little as possible for the pause, and then has all servers hold their requests.
func (a *Attempt) hold(t *background.Task) error {
	if _, err := a.copyLeases(t, false); err != nil {
		return err
	}
	if err := a.catchUp(t); err != nil {
		return err
	}
	return a.advance(t, func(d *Draft, p *adminpb.FollowPromotion) {
		d.State.Mode, p.Step, p.ComparedKeys, p.HeldUnixMs = modePromoting, stepSwitching, a.ComparedKeys, a.date(t).UnixMilli()
	})
}

// Fence stops the source's writes, and brings the copy to its last keys and leases. It takes a fixed number of
// round trips, whatever the size of the store.
func (a *Attempt) Fence(t *background.Task) (err error) {
	release, ok := a.take(t, &a.leasesTurn)
	if !ok {
		return ErrEnded
	}
	if a.releaseLeases = release; a.Step == stepComparing {
		if err := a.hold(t); err != nil {
			return err
		}
	}
	if err := a.source.Fence(t, a.token); err != nil {
		return fmt.Errorf("fence the source: %w", err)
	}
	// A long list of leases is the slowest part of the pause, so it overlaps the drain.
	leases := beside(t, a.Session, a.listLeases)
	if a.final, err = a.drain(t); err != nil {
		return err
	}
	if key := a.lastKey.Load(); key != nil {
		// If the source is a tenant, the copy may have skipped final, which can be a neighbour's revision.
		if _, err := a.comparePage(t, *key, sampleKeys, a.writer.Revision()); err != nil {
			return err
		}
	}
	return a.copyFinalLeases(t, leases)
}

// Confirm requires that the source has this fence and no other, and has not changed behind it. The revision of a
// source that is a tenant goes on rising, so there only an event counts.
func (a *Attempt) Confirm(t *background.Task) (err error) {
	if err := a.checkFences(t, a.token, true); err != nil {
		return err
	}
	var revision int64
	if a.identity.Host == 0 {
		revision, err = a.sourceRevision(t)
	} else if _, err = a.drain(t); err == nil {
		revision = max(a.received.Load(), a.final)
	}
	if err == nil && revision != a.final {
		return fmt.Errorf("the source went from revision %d to %d behind its fence", a.final, revision)
	}
	return err
}

// Final returns the source's last revision, once Fence has succeeded.
func (a *Attempt) Final() int64 { return a.final }

// Commit makes the target writable. edit adds what the target records in the same commit.
func (a *Attempt) Commit(t *background.Task, edit func(*Draft)) error {
	if err := a.advance(t, func(d *Draft, p *adminpb.FollowPromotion) {
		d.Leave(modeNone)
		edit(d)
		p.Step, p.Revision, p.SourceRevision, p.FenceToken, p.FenceRemains = stepDone, a.final, a.final, a.token, false
		p.EndedUnixMs = a.date(t).UnixMilli()
		p.PauseMs = max(p.EndedUnixMs-p.HeldUnixMs, 0)
	}); err != nil {
		return err
	}
	a.Logger.Info("promoted this cluster", zap.Int64("revision", a.final))
	if !a.identity.Hawser && FenceSuspendsAuth(a.identity.Version) && RecordOf(a.Cluster.State()).AuthEnabled {
		a.Logger.Warn("the fenced etcd lets any client change its users and roles; stop it now", zap.String("version", Storable(a.identity.Version)))
	}
	return nil
}

// advance commits the next step of an attempt that is still under way.
func (a *Attempt) advance(t *background.Task, edit func(*Draft, *adminpb.FollowPromotion)) error {
	return a.update(t, func(d *Draft) error {
		p := d.Record.Promotion
		if !UnderWay(p) || p.Attempt != a.Attempt {
			return ingest.ErrDeposed
		}
		edit(d, p)
		return nil
	})
}

func (a *Attempt) catchUp(t *background.Task) error {
	for left := t.Countdown(catchUpTimeout); left() > 0; {
		revision, err := a.sourceRevision(t)
		if err != nil {
			return err
		}
		began := t.Now()
		if !a.awaitRevision(t, revision, left()) {
			break
		}
		if t.Now().Sub(began) < closeLag {
			return nil
		}
	}
	return errBehind
}

// drain returns the fenced source's last revision, once that is applied.
func (a *Attempt) drain(t *background.Task) (final int64, err error) {
	if final, err = a.sourceRevision(t); err != nil {
		return 0, err
	}
	if !a.awaitRevision(t, final, drainTimeout) {
		return 0, fmt.Errorf("the source's last revision, %d, did not arrive within %v", final, drainTimeout)
	}
	return final, nil
}
