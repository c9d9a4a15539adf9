package follow

import (
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const rootPassword = "the-password-of-root"

// enableAuth adds root, and app with the password "first" and no role.
func (r rig) enableAuth(c *clientv3.Client) {
	r.must(c.UserAdd(r.ctx, "root", rootPassword))
	r.must(c.RoleAdd(r.ctx, "root"))
	r.must(c.UserGrantRole(r.ctx, "root", "root"))
	r.must(c.UserAdd(r.ctx, "app", "first"))
	r.must(c.AuthEnable(r.ctx))
}

func (r rig) login(endpoints []string, secure *tls.Config, user, password string) *clientv3.Client {
	r.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: secure, Username: user, Password: password, Context: r.ctx, Logger: zap.NewNop()})
	r.must(c, err)
	r.Cleanup(func() { _ = c.Close() })
	return c
}

func TestASourceWithTLSAndUsers(t *testing.T) {
	r, h := newRig(t), new(hooks)
	ca := certificates.NewAuthority(t)
	server, client := ca.Issue(t, "server", nil), ca.Issue(t, "client", nil)
	etcd := r.etcd(processes.Options{ClientTLS: ca.Client(t, client), Flags: []string{
		"--cert-file", server.Cert, "--key-file", server.Key, "--trusted-ca-file", ca.File, "--client-cert-auth", "--bcrypt-cost", "4",
	}})
	r.write(etcd.Client, 1, 10)
	r.enableAuth(etcd.Client)
	s, source := r.hawser(1, h), etcd.settings()
	root := r.login(source.Endpoints, ca.Client(t, client), "root", rootPassword)
	read := func(file string) []byte {
		data, err := os.ReadFile(file)
		r.must(data, err)
		return data
	}

	source.Login, source.Password = "root", rootPassword
	source.CaPem, source.CertPem, source.KeyPem = read(certificates.NewAuthority(t).File), read(client.Cert), read(client.Key)
	r.wantError(s.start(source), codes.FailedPrecondition, "certificate")
	source.CaPem = read(ca.File)
	s.follow(source)
	anonymous := s.Client
	if _, err := s.admin.GetFollowStatus(r.ctx, &adminpb.GetFollowStatusRequest{}); err == nil {
		t.Error("the status needs no login")
	}
	app := adminpb.NewFollowClient(r.login(s.settings().Endpoints, nil, "app", "first").ActiveConnection())
	_, err := app.Promote(r.ctx, &adminpb.PromoteRequest{})
	r.wantError(err, codes.PermissionDenied, "permission denied")

	accepts := func(password string) bool {
		_, err := anonymous.Authenticate(r.ctx, "app", password)
		return err == nil
	}
	version, err := root.Status(r.ctx, source.Endpoints[0])
	r.must(version, err)
	r.must(root.UserChangePassword(r.ctx, "app", "second"))
	final := "second"
	if !strings.HasPrefix(version.Version, "3.4.") { // which is noticed within a minute, or by the promotion
		r.await("the new password", func() bool { return accepts("second") })
		final = "third"
		h.at(afterFence, func(*background.Task) error {
			_, err := root.UserChangePassword(r.ctx, "app", final)
			return err
		})
		s.use(r.login(s.settings().Endpoints, nil, "root", rootPassword))
		// It succeeds only if the poll has copied the change meanwhile.
		if p := s.outcome(s.beginPromotion()); p.Error != "" && !strings.Contains(p.Error, "users or roles changed") {
			t.Errorf("the promotion is %v", p)
		}
	}
	s.use(r.login(s.settings().Endpoints, nil, "root", rootPassword))
	s.promote()
	if accepts("first") || !accepts(final) {
		t.Errorf("the password %q was not copied", final)
	}
	r.awaitCopy(root, s.Client)

	core := s.cluster.Nodes[0].Inside().Core()
	shown := fmt.Sprint(core.FollowStatus(), string(core.Follow.State().Detail))
	for _, e := range s.logs.All() {
		shown += fmt.Sprint(e.Message, e.ContextMap())
	}
	if strings.Contains(shown, rootPassword) || strings.Contains(shown, "PRIVATE KEY") {
		t.Error("the logs, the status or the state after the promotion have a credential")
	}
}

func TestNewCredentialsResumeFollowing(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{Flags: []string{"--bcrypt-cost", "4"}}), r.hawser(1, nil)
	source := etcd.settings()
	s.follow(source)
	r.enableAuth(etcd.Client)
	s.awaitStatus("the rejection", func(st *adminpb.FollowStatus) bool { return strings.Contains(st.Error, "role root") })

	source.Login, source.Password = "root", rootPassword
	r.must(nil, s.start(source))
	revision := r.write(r.login(source.Endpoints, nil, "root", rootPassword), 1, 10)
	s.awaitStatus("the new writes", func(st *adminpb.FollowStatus) bool { return st.Revision >= revision && st.Error == "" })
}
