package node

import (
	"context"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/grpcsource"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// standbyGate keeps a frontend's gate in the state of its cluster.
type standbyGate struct {
	*standby.Gate
	link *sourceLink
}

// newStandbyGate needs the keyspace.
func newStandbyGate(f *Frontend) standbyGate {
	return standbyGate{
		Gate: standby.New(standby.Config{Cluster: ownCluster{f.Router}, Timeout: requestTimeout(f.cfg.electionTimeout())}),
		link: &sourceLink{
			cfg: f.cfg, open: f.cfg.Follow.OpenURL != "", copied: f.Router.LocalRevision,
			authOutdated: func(ctx context.Context, revision uint64) {
				// The next rejected call reports it again.
				_ = runTask(ctx, func(t *background.Task) error { return f.FollowAdmin.AuthOutdated(t, revision) })
			},
		},
	}
}

// fenced is also true on a follower, which a node that has missed a fence takes for a primary.
func (f *Frontend) fenced() bool { return f.Standby.State().Mode != standby.Primary }

// standbyStateOf returns the state of a gate that forwards nothing. state may be nil.
func standbyStateOf(state *placementpb.FollowState) standby.State {
	next := standby.State{Mode: state.GetMode(), Epoch: max(state.PlaceholdersTo(), state.GetBumpedTo()), LoadedTo: state.PlaceholdersTo()}
	if state.GetIncompleteUntil() != 0 {
		next.Mode = standby.Loading
	}
	if next.Mode != standby.Primary && next.Mode != standby.Fenced {
		next.RefuseAnonymous = follow.RecordOf(state).Source.GetRefuseAnonymous()
	}
	return next
}

// set must come before the keyspace takes the cut that has the state.
func (g standbyGate) set(state *placementpb.FollowState) {
	next, record := standbyStateOf(state), new(adminpb.FollowRecord)
	if state.GetForward() && (next.Mode == standby.Following || next.Mode == standby.Promoting) {
		record = follow.RecordOf(state)
	}
	next.Source = g.link.to(record.Source, record.SourceIsHawser)
	g.Set(next)
}

// ownCluster implements standby.Cluster.
type ownCluster struct{ *router.Router }

func (c ownCluster) Confirm(ctx context.Context) error {
	_, err := c.Router.Confirm(ctx, placementpb.Unchecked)
	return err
}

// sourceLink owns a server's connections to the source. Only cuts use it, one at a time.
type sourceLink struct {
	cfg *FrontendConfig
	// open is set if this server admits clients without a certificate.
	open         bool
	authOutdated func(ctx context.Context, revision uint64)
	// ownLogin forwards as the follower's user, whatever the source.
	ownLogin bool
	// copied returns a revision that the source has had.
	copied func() int64

	settings *adminpb.FollowSource
	source   *standby.Source
	// retired is closed when source is replaced.
	retired chan struct{}
}

// openURL returns an address at which clients need no certificate, or "". A Unix socket has the
// protection of its file.
func openURL(c *config.Config) string {
	for _, u := range clientURLs(c) {
		if u.Scheme == "http" || u.Scheme == "https" && !tlsport.VerifiesCallers(c.ClientTLS) {
			return u.String()
		}
	}
	return ""
}

// to returns the source that settings describe, and the same one while they do not change.
func (l *sourceLink) to(settings *adminpb.FollowSource, isHawser bool) *standby.Source {
	if proto.Equal(settings, l.settings) {
		return l.source
	}
	if l.source != nil {
		close(l.retired)
	}
	l.settings, l.source = settings, nil
	if settings != nil {
		if err := l.dial(isHawser); err != nil {
			l.cfg.Logger.Warn("cannot forward requests to the source", zap.Error(err))
		}
	}
	return l.source
}

// dial sets source, with two connections to each endpoint.
func (l *sourceLink) dial(isHawser bool) error {
	timeout, stopping := requestTimeout(l.cfg.electionTimeout()), l.cfg.Forwarding.Stopping
	cfg := standby.SourceConfig{
		Timeout: timeout, RefuseAnonymous: l.open && l.settings.RefuseAnonymous, AuthOutdated: l.authOutdated,
		OwnLogin: l.ownLogin || l.settings.HostClusterId != 0, Copied: l.copied,
		IsFenced: func(err error) bool { return grpcsource.IsFenced(err, isHawser) },
	}
	members, closeAll, err := l.cfg.Forwarding.Dialer.Members(l.settings)
	if err != nil {
		return err
	}
	cfg.Members = members
	l.source = standby.NewSource(cfg)
	retired := make(chan struct{})
	l.retired = retired
	go func() {
		defer closeAll()
		select {
		case <-retired:
		case <-stopping:
		}
		select { // forwarded writes may be in flight, or still wait for a quota
		case <-time.After(2 * timeout):
		case <-stopping:
		}
	}()
	return nil
}
