package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// requireLogins carries out --initial-root-password: it returns once this server's copy of the state
// has authentication on. Call it after the first cut, and before clients are served.
func (n *process) requireLogins(ctx context.Context) error {
	f := n.front
	if n.cfg.InitialRootPassword == "" || f.Auth.View().Enabled() {
		return nil
	}
	hash, err := n.passwords.Hash(ctx, "root", n.cfg.InitialRootPassword)
	if err != nil {
		return fmt.Errorf("--initial-root-password: %w", err)
	}
	warnings := logging.Limiter{Interval: time.Minute}
	for view := f.Auth.View(); !view.Enabled(); view = f.Auth.View() {
		if f.Follow.State().ReadOnly() {
			return errors.New("--initial-root-password cannot enable authentication on a follower or a fenced cluster; " +
				"enable it on the source, or remove the option to serve without it")
		}
		if err := f.enableAuth(ctx, hash); err != nil && ctx.Err() == nil && warnings.Allow("enable", time.Now()) {
			n.log.Warn("cannot enable authentication; retrying", zap.Error(err))
		}
		select {
		case <-f.Auth.Changed(view):
		case <-time.After(client.RetryPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	n.log.Info("enabled authentication for --initial-root-password")
	return nil
}

// enableAuth creates root with a password, gives it its role, and enables authentication. An existing root keeps
// its password, which may have replaced this one. Several servers may do so at once: the
// changes are made as nobody, so the sequencer refuses them once authentication is on.
func (f *Frontend) enableAuth(ctx context.Context, hash string) error {
	const root = "root"
	for _, change := range []*placementpb.AuthChange{
		{Change: &placementpb.AuthChange_AddUser{AddUser: &placementpb.AuthAddUser{Name: root, Hash: hash}}},
		{Change: &placementpb.AuthChange_AddRole{AddRole: &placementpb.AuthAddRole{Name: root}}},
		{Change: &placementpb.AuthChange_GrantRole{GrantRole: &placementpb.AuthGrantRole{User: root, Role: root}}},
		{Change: &placementpb.AuthChange_Enable{Enable: &placementpb.AuthEnable{}}},
	} {
		_, err := f.Router.ChangeAuth(ctx, "", change)
		if refused, ok := errors.AsType[*placementpb.AuthError](err); ok {
			switch refused.Refusal {
			case placementpb.AuthRefusal_AUTH_REFUSAL_USER_EXISTS, placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_EXISTS:
				continue
			case placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY:
				return nil // Another server was first.
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
