package follow

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// releaseFailed is sweep on a connection of its own.
func (c *Config) releaseFailed(t *background.Task, record *adminpb.FollowRecord) error {
	source, id, err := c.connect(t, record.Source)
	if err != nil {
		return err
	}
	defer source.Close()
	if id.ClusterID != record.SourceClusterId {
		return fmt.Errorf("cluster %x answered in place of %x", id.ClusterID, record.SourceClusterId)
	}
	return c.sweep(t, source, record)
}

// ReleaseBeforeStop is the last chance to release a fence, also a late one, because a stop erases the credentials.
func ReleaseBeforeStop(t *background.Task, cfg *Config, state *placementpb.FollowState) {
	record, mode := RecordOf(state), state.GetMode()
	if failedAttempts(record) > 0 && (Active(mode) || record.Halted != "" || mode == modeStopped && record.Promotion.FenceRemains) {
		_ = cfg.releaseFailed(t, record) // The status shows a fence that is known to remain.
	}
}

// sweep releases the fences of failed attempts. Any node may do so at any time, with a committed
// record of any age, because a failed attempt stays failed and its token is never used again.
func (c *Config) sweep(t *background.Task, source Source, record *adminpb.FollowRecord) error {
	failed := failedAttempts(record)
	if failed == 0 {
		return nil
	}
	tokens, err := source.Fences(t)
	if err != nil && !errors.Is(err, ErrSourceFollows) { // A follower has no fence.
		return fmt.Errorf("list the source's fences: %w", err)
	}
	for _, token := range tokens {
		if attempt := token - record.FenceBase; attempt == 0 || attempt > failed {
			continue
		}
		if err := source.Release(t, token); err != nil {
			return fmt.Errorf("release the source's fence: %w", err)
		}
		c.Logger.Info("released the source's fence", zap.Uint64("token", token))
	}
	if !record.Promotion.FenceRemains {
		return nil
	}
	_, err = Update(t, c.Cluster, func(d *Draft) error {
		p := d.Record.Promotion
		if !p.GetFenceRemains() || p.FenceToken != record.Promotion.FenceToken {
			return ErrUnchanged
		}
		p.FenceRemains = false
		return nil
	})
	return err
}

// tendFences tells the status of a fence that is not this follower's. The writes may have moved to
// another cluster, so a copy of the source is no longer known to be current. It also releases the
// fences of failed attempts, because a request for one can arrive after its attempt has been given up.
func (s *Session) tendFences(t *background.Task) error {
	tokens, err := s.source.Fences(t)
	if err != nil {
		return fmt.Errorf("list the source's fences: %w", err)
	}
	record := RecordOf(s.Cluster.State())
	var foreign error
	needsSweep := record.Promotion.GetFenceRemains()
	for _, token := range tokens {
		if attempt := token - record.FenceBase; attempt == 0 || attempt > record.Promotion.GetAttempt() {
			foreign = s.foreignFence(token)
		} else if attempt <= failedAttempts(record) {
			needsSweep = true
		}
	}
	s.progress.setError(jobFences, foreign)
	if !needsSweep {
		return nil
	}
	return s.sweep(t, s.source, record)
}

// pollFences also runs during a load. It never backs off, because the source may be waiting.
func (s *Session) pollFences(t *background.Task) error {
	for s.Pause(t, statePoll) {
		err := s.tendFences(t)
		if errors.Is(err, ErrSourceFollows) {
			return err
		}
		if !s.ended() {
			s.progress.setError(jobRelease, err)
		}
	}
	return nil
}

func (s *Session) foreignFence(token uint64) error {
	if s.identity.Hawser {
		return fmt.Errorf("the source is fenced by an operator or another follower (token %d), so another cluster may have taken its place", token)
	}
	return fmt.Errorf("the source has a CORRUPT alarm (member ID %d): it is corrupt, or another follower has fenced it and may have taken its place", token)
}

// checkFences requires that the source has no fence but the given one, and has that if wanted. Of
// two followers that promote at once, at least one thus fails.
func (a *Attempt) checkFences(t *background.Task, own uint64, wanted bool) error {
	tokens, err := a.source.Fences(t)
	if err != nil {
		return fmt.Errorf("list the source's fences: %w", err)
	}
	for _, token := range tokens {
		if token != own {
			return a.foreignFence(token)
		}
	}
	if wanted && len(tokens) == 0 {
		return fmt.Errorf("somebody has lifted the source's fence (token %d)", own)
	}
	return nil
}
