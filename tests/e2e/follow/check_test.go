package follow

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// findings has the messages of a check by severity, ID and any flag, as in "warning quotas".
type findings struct {
	*testing.T
	all map[string]string
}

// check checks a start, or the source that is followed if that is nil.
func (r rig) check(c *clientv3.Client, start *adminpb.StartFollowingRequest) findings {
	r.Helper()
	resp, err := adminpb.NewPreflightClient(c.ActiveConnection()).CheckFollowing(r.ctx, &adminpb.CheckFollowingRequest{Start: start})
	r.must(resp, err)
	found := findings{r.T, map[string]string{}}
	for _, f := range resp.Findings {
		name := strings.ToLower(strings.TrimPrefix(f.Severity.String(), "SEVERITY_")) + " " + f.Id
		if f.Flag != "" {
			name += " --" + f.Flag
		}
		found.all[name] += f.Message
	}
	return found
}

func (f findings) want(finding, text string) findings {
	f.Helper()
	if message, ok := f.all[finding]; !ok || !strings.Contains(message, text) {
		f.Errorf("no %s with %q in %q", finding, text, f.all)
	}
	delete(f.all, finding)
	return f
}

func (f findings) wantNoOther() {
	f.Helper()
	if len(f.all) > 0 {
		f.Errorf("unexpected findings: %q", f.all)
	}
}

func TestCheckFindsWhatTheSourceAllowsAndChangesNothing(t *testing.T) {
	r := newRig(t)
	e := r.etcd(processes.Options{Flags: []string{"--max-request-bytes", "5000000", "--max-txn-ops", "129"}})
	c := testcluster.StartCluster(r, 1, testcluster.Options{Configure: func(c *config.Config) { c.QuotaBackendBytes = 1 << 30 }}).Nodes[0].Client()
	settings := e.settings()
	settings.Endpoints = append(settings.Endpoints, "http://"+ports.Loopback(r))
	r.check(c, &adminpb.StartFollowingRequest{Source: settings, Forward: true}).want("warning max-request-bytes", "5000000").
		want("warning max-txn-ops", "128").want("warning backend-quota", "2.0 GiB").want("warning endpoint-unusable", settings.Endpoints[1]).
		want("note backups", "").wantNoOther()
	r.check(c, &adminpb.StartFollowingRequest{Source: sourceAt(settings.Endpoints[1])}).want("error refused", "cannot reach").wantNoOther()

	_, err := adminpb.NewPreflightClient(c.ActiveConnection()).CheckFollowing(r.ctx, &adminpb.CheckFollowingRequest{})
	r.wantError(err, codes.FailedPrecondition, "--source")
	r.wantWritable(c, true)
	r.check(c, &adminpb.StartFollowingRequest{Source: e.settings()}).want("error refused", "not empty")
	if resp, err := r.contents(e.Client); err != nil || resp.Header.Revision != 1 {
		t.Errorf("the source has %v, %v", resp, err)
	}
}

func TestCheckTellsDirectClientsFromForwardedOnes(t *testing.T) {
	r := newRig(t)
	e, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	serving(r).forward(e.settings(), s.Client)
	r.keepWriting(s.Client).awaitFollowed(s)
	r.check(s.Client, nil).want("note no-direct-clients", "1 of the source's 1").want("note backups", "").wantNoOther()

	serving(r).watch(e.Client, "idle")
	r.check(s.Client, nil).want("warning direct-clients --allow-direct-clients", "watch streams: 1, keep-alive streams: 0, calls in 1s: 0")
	lease, err := e.Grant(r.ctx, 600)
	r.must(lease, err)
	renewals, err := e.KeepAlive(r.ctx, lease.ID)
	r.must(<-renewals, err)
	r.keepWriting(e.Client)
	r.await("a direct call", func() bool {
		message := r.check(s.Client, nil).all["warning direct-clients --allow-direct-clients"]
		return strings.Contains(message, "keep-alive streams: 1") && !strings.Contains(message, "1s: 0")
	})
}

func TestCheckFindsWhatAStandbyLacks(t *testing.T) {
	r := newRig(t)
	backups := t.TempDir()
	source := testcluster.StartCluster(r, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.Backups.AllowedURLs, c.QuotaBackendBytes, c.MaxRequestBytes = []string{backups}, 1<<30, 32<<20
	}}).Nodes[0]
	r.must(source.Client().UserAdd(r.ctx, "alice", "secret"))
	bound := func(c *clientv3.Client) {
		quotas := adminpb.NewQuotasClient(c.ActiveConnection())
		r.must(quotas.SetQuota(r.ctx, &adminpb.SetQuotaRequest{Prefix: []byte("a/\x1b"), Keys: new(int64(5))}))
		r.must(quotas.SetLimit(r.ctx, &adminpb.SetLimitRequest{Limit: &adminpb.Limit{User: "alice", Watchers: new(int64(5))}}))
	}
	bound(source.Client())
	r.must(adminpb.NewAdminClient(source.Client().ActiveConnection()).SetSettings(r.ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupUrl: &backups}}))

	s, settings := r.hawser(1, nil), sourceAt(source.Inside().ClientAddr())
	others := func(f findings) {
		t.Helper()
		f.want("warning backups", "").want("warning backend-quota", "1.0 GiB").want("warning max-request-bytes", "16777216")
	}
	f := r.check(s.Client, &adminpb.StartFollowingRequest{Source: settings}).want("warning quotas", `"a/\x1b"`).want("warning limits", "alice")
	others(f)
	f.wantNoOther()

	s.follow(settings)
	bound(s.Client)
	r.await("a check without quotas, limits and clients", func() bool { f = r.check(s.Client, nil); return len(f.all) == 4 })
	others(f.want("note no-direct-clients", ""))
	s.promote()
}

// Without a quota, Hawser's metric of the quota has the size of the disk.
func TestCheckTakesNoDiskForAQuota(t *testing.T) {
	r := newRig(t)
	source := testcluster.StartCluster(r, 1, testcluster.Options{}).Nodes[0]
	start := &adminpb.StartFollowingRequest{Source: sourceAt(source.Inside().ClientAddr())}
	r.check(r.hawser(1, nil).Client, start).wantNoOther()
}

func TestCheckFindsDifferencesOfPermissionsAndKeys(t *testing.T) {
	for _, c := range []struct {
		source, follower string
		differ           bool
	}{{"", "", true}, {"", "one", true}, {"one", "another", true}, {"one", "one", false}} {
		t.Run(c.source+"/"+c.follower, func(t *testing.T) {
			s := newServing(t)
			tokens := func(key string) string {
				if key == "" {
					return "simple"
				}
				return s.jwt(key)
			}
			g := s.secured(sourceBinary(t), tokens(c.source), tokens(c.follower))
			g.enableAuth()
			f := s.rig().check(g.root, &adminpb.StartFollowingRequest{Source: g.settings, Forward: true})
			if f.want("warning no-client-certificates", "a password alone").want("note backups", ""); c.differ {
				f.want("warning jwt-keys-differ", "")
			}
			st, err := g.rootAtSource().Status(s.ctx, "https://"+g.settings.Endpoints[0])
			if s.must(st, err); follow.FenceSuspendsAuth(st.Version) {
				f.want("warning fence-suspends-auth --allow-auth-bypass", st.Version)
			}
			if strings.HasPrefix(st.Version, "3.4.") {
				f.want("error refused --allow-exposed-keys", st.Version)
			}
			app := s.dialWith(clientv3.Config{Endpoints: []string{g.source}, Username: "app", Password: "secret"})
			if _, err := app.Compact(s.ctx, 2); err == nil {
				f.want("warning compaction-needs-root", "").want("warning member-list-needs-login", "").want("warning leases-need-permission", "")
			}
			f.wantNoOther()
		})
	}
}

func TestANewerStorageVersionNeedsTheFlag(t *testing.T) {
	r := newRig(t)
	e, s := r.etcd(processes.Options{}), r.hawser(1, &hooks{storageVersion: "3.8.0"})
	settings := e.settings()
	r.wantError(s.start(settings), codes.FailedPrecondition, "--skip-version-check")
	settings.SkipVersionCheck = true
	s.follow(settings)
	s.follow(e.settings()) // A loaded copy goes on by watch.
}
