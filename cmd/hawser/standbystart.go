package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// maxSourceFileBytes bounds a TLS file, which the cluster stores in its replicated state.
	maxSourceFileBytes = 96 << 10
	// caughtUp is the lag below which --wait returns.
	caughtUp = 2 * time.Second
)

// startFlags make the request of `follow start`. Those of the source mirror etcdctl's connection flags.
type startFlags struct {
	start                        adminpb.StartFollowingRequest
	endpoints                    []string
	cacert, cert, key            string
	user, password               string
	skipVerify, skipVersionCheck bool
}

func (s *startFlags) add(f *pflag.FlagSet, ofTenant bool) {
	f.StringSliceVar(&s.endpoints, "source", nil, "client addresses of the source, as this cluster's servers reach them")
	f.StringVar(&s.cacert, "source-cacert", "", "CA bundle that verifies the source (default: that of each server's system)")
	f.StringVar(&s.cert, "source-cert", "", "client certificate for the source")
	f.StringVar(&s.key, "source-key", "", "private key of --source-cert")
	f.BoolVar(&s.skipVerify, "source-insecure-skip-tls-verify", false, "do not verify the source's certificates")
	f.StringVar(&s.user, "source-user", "", "NAME[:PASSWORD] of a user with the root role at the source, or of the tenant to follow (or $HAWSER_SOURCE_USER)")
	f.StringVar(&s.password, "source-password", "", "password, if --source-user has none (or $HAWSER_SOURCE_PASSWORD)")
	f.BoolVar(&s.skipVersionCheck, "skip-version-check", false, skipVersionCheckUsage)
	f.BoolVar(&s.start.Discard, string(risk.Discard), false, "accept that a load deletes or overwrites keys which a restored source has lost")
	if ofTenant {
		f.BoolVar(&s.start.AllowRevisionJump, string(risk.AllowRevisionJump), false, "accept that this cluster's revision jumps by more than 100,000,000")
		f.BoolVar(&s.start.Forward, "forward", false, "serve the tenant's users from the source until the promotion")
		return
	}
	f.BoolVar(&s.start.Forward, "forward", false, "send clients' writes to the source, and serve linearizable reads")
	f.BoolVar(&s.start.AllowExposedKeys, string(risk.AllowExposedKeys), false, "accept that this cluster learns late of a permission that etcd 3.4 revokes")
	f.BoolVar(&s.start.ReplaceAuth, string(risk.ReplaceAuth), false, "accept that the source's users and roles replace existing ones")
	f.BoolVar(&s.start.AllowAnonymous, string(risk.AllowAnonymous), false, "accept that clients without a certificate or a login reach the data of a tenant, or of a source that demands certificates")
}

// request reads the files. As in etcdctl, a separate password makes a colon part of the name.
func (s *startFlags) request(environ []string) (*adminpb.StartFollowingRequest, error) {
	source := &adminpb.FollowSource{
		Endpoints: s.endpoints, InsecureSkipVerify: s.skipVerify, SkipVersionCheck: s.skipVersionCheck,
		Login: cmp.Or(s.user, lookupEnv(environ, "HAWSER_SOURCE_USER")), Password: s.password,
	}
	if source.Password == "" {
		var found bool
		if source.Login, source.Password, found = strings.Cut(source.Login, ":"); !found {
			source.Password = lookupEnv(environ, "HAWSER_SOURCE_PASSWORD")
		}
	}
	switch {
	case len(s.endpoints) == 0:
		return nil, failf(exitUsage, "give --source, the endpoints of the cluster to follow")
	case (s.cert == "") != (s.key == ""):
		return nil, failf(exitUsage, "give --source-cert and --source-key together")
	case (source.Login == "") != (source.Password == ""):
		return nil, failf(exitUsage, "give the source's user with its password: --source-user NAME:PASSWORD, --source-password or HAWSER_SOURCE_PASSWORD")
	}
	s.start.Source = source
	return &s.start, s.readFiles(source)
}

// readFiles gives source the certificates and the key of the flags, in plain PEM.
func (s *startFlags) readFiles(source *adminpb.FollowSource) error {
	if s.cacert != "" {
		authorities, err := textfile.Certificates(s.cacert)
		if err != nil {
			return failf(exitUsage, "--source-cacert: %w", err)
		}
		source.CaPem = textfile.EncodeCertificates(authorities)
	}
	if s.cert != "" {
		var err error
		if source.CertPem, source.KeyPem, err = textfile.KeyPairPEM(s.cert, s.key); err != nil {
			return failf(exitUsage, "--source-cert, --source-key: %w", err)
		}
	}
	if max(len(source.CaPem), len(source.CertPem), len(source.KeyPem)) > maxSourceFileBytes {
		return failf(exitUsage, "a TLS file of the source has more than %d bytes; keep only the certificates that it needs", maxSourceFileBytes)
	}
	return nil
}

func followStartCommand(s *standby) *cobra.Command {
	var flags startFlags
	cmd := &cobra.Command{
		Use:   "start --source ENDPOINTS",
		Short: "Make an empty or fenced cluster a follower",
		Long: `Print the warnings of "hawser follow check", load a snapshot of the source, and then apply its
changes. The source is etcd 3.4 to 3.7, or Hawser. Its users and roles replace this cluster's.

The cluster stores the login and the content of the TLS files until it is stopped or promoted.
Repeat the command, with all its flags, to change them or --forward, or to resume.`,
		Example: "  hawser follow start --endpoints hawser1:2379 --source etcd1:2379,etcd2:2379,etcd3:2379 --forward --wait",
	}
	flags.add(cmd.Flags(), s.isTenant)
	wait := cmd.Flags().Bool("wait", false, "return when the copy is loaded and has caught up, or has kept failing for --retry-for")
	s.addRetryFlag(cmd)
	cmd.RunE = startingJob(func(ctx context.Context, _ []string) error {
		r, err := flags.request(s.environ)
		if err != nil {
			return err
		}
		if err := s.preflight(ctx, r); err != nil {
			return err
		}
		if err := changeStandby(ctx, s, (*admin).StartFollowing, r); err != nil {
			return err
		}
		if *wait {
			if err := s.awaitCatchUp(ctx, r.Source); err != nil {
				return s.finish("", err)
			}
		}
		return s.finish(s.startedText(s.status))
	})
	return cmd
}

// awaitCatchUp also waits while the phase is FOLLOWING, because a follower that resumes may yet find
// that it must load again, or halt. A load brings the source's users, so if the command is rejected
// meanwhile, it goes on as the source's user. It gives up after failures only if the revision has stopped advancing.
func (s *standby) awaitCatchUp(ctx context.Context, source *adminpb.FollowSource) error {
	what := "following, which replaces the users,"
	if s.isTenant {
		what = "the move"
	}
	target := s.status.SourceRevision
	var failing time.Time
	var reached int64
	var lasting error
	done := func(st followStatus) bool {
		if st.Revision > reached {
			reached, failing = st.Revision, time.Time{}
		}
		// A load that is repeated hides the error for a while, and one under way may cure it.
		retrying := st.Error != "" && (st.Load == nil || st.Load.Stage == "waiting") &&
			(st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING || st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_LOADING)
		switch {
		case retrying && failing.IsZero():
			failing = time.Now()
		case retrying && time.Since(failing) > s.retryFor:
			lasting = failf(exitPrecondition, `following keeps failing: %s; it is retried without this command; check with %s`, printable(st.Error), s.command("status"))
			return true
		case st.Error == "" && st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING:
			failing = time.Time{}
		}
		if st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING {
			return st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_LOADING
		}
		return st.NodeId != 0 && st.Load == nil && st.Error == "" && st.Revision >= target && st.LagMs < caughtUp.Milliseconds()
	}
	err := s.await(ctx, what, done)
	if !s.isTenant && exitCodeIs(err, exitFailed) && source.Login != "" {
		s.conn.leave()
		s.conn.account = &account{name: source.Login, password: source.Password}
		err = s.await(ctx, what, done)
	}
	return cmp.Or(err, lasting)
}

func (s subject) startedText(st followStatus) (string, error) {
	switch st.state() {
	case "loading":
		return fmt.Sprintf("Loading a snapshot of %s. Watch it with %s.", st.sourceText(), s.command("status")), nil
	case "following", "promoting":
		return fmt.Sprintf("Following %s, at revision %d. %s.", st.sourceText(), st.Revision, st.writesText(s.isTenant)), nil
	case "halted":
		return "", failf(exitPrecondition, "following has halted: %s", printable(st.Error))
	}
	return "", failf(exitCancelled, "another command has ended following; the state is now %q", st.state())
}
