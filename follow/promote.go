package follow

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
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

// promote runs an attempt from its step to its end. After a failure the session goes on.
func (s *session) promote(t *background.Task, p *adminpb.FollowPromotion) error {
	cause := s.attempt(t, p)
	if cause == nil {
		s.end(nil)
		return nil
	}
	if s.ended() || t.Stopped() || halts(cause) || errors.Is(cause, ingest.ErrDeposed) {
		return cause
	}
	// The promotion may have committed after all. It has then deposed this writer, and the update fails.
	var record *adminpb.FollowRecord
	if err := s.update(t, func(d *draft) error {
		d.failPromotion(cause.Error(), s.date(t))
		record = d.record
		return nil
	}); err != nil {
		return fmt.Errorf("%v; then: %w", cause, err)
	}
	s.Logger.Warn("the promotion failed; the source remains the only writer", zap.Uint64("attempt", p.Attempt), zap.Error(cause))
	return s.sweep(t, s.source, record)
}

func (s *session) attempt(t *background.Task, p *adminpb.FollowPromotion) error {
	token, compared := s.record.FenceBase+p.Attempt, p.ComparedKeys
	if p.Step == stepComparing {
		var err error
		if compared, err = s.compareWhileServing(t, token); err != nil {
			return err
		}
	}
	release, ok := s.take(t, &s.leasesTurn)
	if !ok {
		return errEnded
	}
	defer release()
	if p.Step == stepComparing {
		if err := s.approach(t); err != nil {
			return err
		}
		if err := s.advance(t, p, func(d *draft, p *adminpb.FollowPromotion) {
			d.state.Mode, p.Step, p.ComparedKeys, p.HeldUnixMs = modePromoting, stepSwitching, compared, s.date(t).UnixMilli()
		}); err != nil {
			return err
		}
	}
	held := t.Now()
	if err := s.source.Fence(t, token); err != nil {
		return fmt.Errorf("fence the source: %w", err)
	}
	// A long list of leases is the slowest part of the pause, so it overlaps the drain.
	fenced, leases := t.Now(), beside(t, s, s.listLeases)
	final, err := s.drain(t)
	if err != nil {
		return err
	}
	drained := t.Now()
	if err := s.compareFenced(t, token, final, leases); err != nil {
		return err
	}
	checked := t.Now()
	if err := s.advance(t, p, func(d *draft, p *adminpb.FollowPromotion) {
		d.leave(modeNone)
		s.writer.promoted(d, final)
		p.Step, p.Revision, p.SourceRevision, p.FenceToken, p.FenceRemains = stepDone, final, final, token, false
		p.EndedUnixMs = s.date(t).UnixMilli()
		p.PauseMs = max(p.EndedUnixMs-p.HeldUnixMs, 0)
	}); err != nil {
		return err
	}
	s.Logger.Info("promoted this cluster", zap.Int64("revision", final), zap.Duration("fence", fenced.Sub(held)),
		zap.Duration("drain", drained.Sub(fenced)), zap.Duration("compare", checked.Sub(drained)), zap.Duration("commit", t.Now().Sub(checked)))
	if !s.identity.Hawser && FenceSuspendsAuth(s.identity.Version) && RecordOf(s.Cluster.State()).AuthEnabled {
		s.Logger.Warn("the fenced etcd lets any client change its users and roles; stop it now", zap.String("version", storable(s.identity.Version)))
	}
	return nil
}

// advance commits the next step of an attempt that is still under way.
func (s *session) advance(t *background.Task, attempt *adminpb.FollowPromotion, edit func(*draft, *adminpb.FollowPromotion)) error {
	return s.update(t, func(d *draft) error {
		p := d.record.Promotion
		if !underWay(p) || p.Attempt != attempt.Attempt {
			return ingest.ErrDeposed
		}
		edit(d, p)
		return nil
	})
}

// compareWhileServing does the work that grows with the store, before any request is held.
func (s *session) compareWhileServing(t *background.Task, token uint64) (keys int64, err error) {
	if s.identity.Hawser && s.identity.Status == nil {
		return 0, errors.New("the source runs a release of Hawser that cannot be fenced; upgrade it first")
	}
	if s.identity.Proxy {
		return 0, errProxy
	}
	if err := s.sweep(t, s.source, RecordOf(s.Cluster.State())); err != nil {
		return 0, err
	}
	if err := s.checkFences(t, token, false); err != nil {
		return 0, err
	}
	if err := s.checkConsent(t); err != nil {
		return 0, err
	}
	if err := s.writer.checkSource(t); err != nil {
		return 0, err
	}
	if err := s.catchUp(t); err != nil {
		return 0, err
	}
	if keys, err = s.compareAll(t, true); err != nil {
		return 0, err
	}
	release, ok := s.take(t, &s.leasesTurn)
	if !ok {
		return 0, errEnded
	}
	_, err = s.copyLeases(t, true)
	release()
	if err != nil {
		return 0, err
	}
	_, _, err = s.copyAuth(t, true)
	return keys, err
}

// approach leaves as little as possible for the pause.
func (s *session) approach(t *background.Task) error {
	if _, err := s.copyLeases(t, false); err != nil {
		return err
	}
	return s.catchUp(t)
}

func (s *session) catchUp(t *background.Task) error {
	for left := t.Countdown(catchUpTimeout); left() > 0; {
		revision, err := s.sourceRevision(t)
		if err != nil {
			return err
		}
		began := t.Now()
		if !s.awaitRevision(t, revision, left()) {
			break
		}
		if t.Now().Sub(began) < closeLag {
			return nil
		}
	}
	return errBehind
}

// drain returns the fenced source's last revision, once that is applied.
func (s *session) drain(t *background.Task) (final int64, err error) {
	if final, err = s.sourceRevision(t); err != nil {
		return 0, err
	}
	if !s.awaitRevision(t, final, drainTimeout) {
		return 0, fmt.Errorf("the source's last revision, %d, did not arrive within %v", final, drainTimeout)
	}
	return final, nil
}

// compareFenced takes a fixed number of round trips, whatever the size of the store.
func (s *session) compareFenced(t *background.Task, token uint64, final int64, leases func() ([]int64, error)) error {
	if key := s.lastKey.Load(); key != nil {
		// The copy of a tenant may have skipped final, which can be a neighbour's revision.
		if _, err := s.comparePage(t, *key, sampleKeys, s.writer.Revision()); err != nil {
			return err
		}
	}
	if err := s.copyFinalLeases(t, leases); err != nil {
		return err
	}
	if known, current, err := s.writer.authIsCurrent(t); err != nil {
		return err
	} else if known && !current {
		return errors.New("the source's users or roles changed during the promotion")
	}
	if err := s.checkFences(t, token, true); err != nil {
		return err
	}
	return s.checkStill(t, final)
}
