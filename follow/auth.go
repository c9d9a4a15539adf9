package follow

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/load"
)

// copyAuth fetches a snapshot if the users or roles have changed. blind says whether to do so when
// the source cannot tell.
func (s *session) copyAuth(t *background.Task, blind bool) (fetched bool, err error) {
	if !s.take(t, &s.authTurn) {
		return false, errEnded
	}
	defer s.authTurn.Store(false)
	known, current, err := s.authIsCurrent(t)
	if err != nil || known && current || !known && !blind {
		return false, err
	}
	auth, err := s.source.AuthSnapshot(t, s.Load)
	if err != nil {
		return true, fmt.Errorf("fetch a snapshot for the source's users: %w", err)
	}
	if auth.State != nil {
		if err := s.writer.SetAuth(t, auth.State); err != nil {
			return true, fmt.Errorf("copy the source's users: %w", err)
		}
	}
	changed := false
	err = s.update(t, func(d *draft) error {
		changed = d.setAuth(auth) || changed
		return nil
	})
	if changed {
		s.Logger.Info("copied the source's users and roles", zap.Uint64("auth-revision", auth.Revision))
		s.logAuthWarnings(auth)
	}
	return true, err
}

// authIsCurrent reports whether the source can tell, and if so whether the copy has its users.
func (s *session) authIsCurrent(t *background.Task) (known, current bool, err error) {
	status, err := s.source.Auth(t)
	if err != nil {
		return false, false, fmt.Errorf("read the source's auth revision: %w", err)
	}
	here, err := s.Cluster.Read(t)
	if err != nil {
		return false, false, err
	}
	record := RecordOf(here.State)
	return status.Revision != 0, status == AuthStatus{record.AuthRevision, record.AuthEnabled}, nil
}

func (d *draft) setAuth(auth load.Auth) (changed bool) {
	before := AuthStatus{d.record.AuthRevision, d.record.AuthEnabled}
	d.record.AuthRevision, d.record.AuthEnabled = auth.Revision, auth.State.GetHeader().GetEnabled()
	return before != AuthStatus{d.record.AuthRevision, d.record.AuthEnabled}
}

func (s *session) logAuthWarnings(auth load.Auth) {
	for _, warning := range auth.Warnings {
		s.Logger.Warn("the copy of the source's users and roles differs", zap.String("difference", warning))
	}
}
