package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// shippedSite is three processes of the shipped binary, with authentication. Each user's password is its name.
type shippedSite struct {
	t *testing.T
	*processes.Cluster
	// ca, unless nil, issues the certificates by which the site knows its clients.
	ca   *certificates.Authority
	urls []string
	root *clientv3.Client
	// rootFlags connect a command.
	rootFlags []string
}

func startShippedSite(t *testing.T, ca *certificates.Authority) *shippedSite {
	s := &shippedSite{t: t, ca: ca, rootFlags: []string{"--user", "root:root"}}
	opt := processes.Options{Binary: compat.ShippedBinary(t), Dir: testcluster.Dir(t), Flags: []string{"--bcrypt-cost", "4"}}
	if ca != nil {
		server, root := ca.Issue(t, "server", nil), ca.Issue(t, "root", nil)
		opt.Flags = append(opt.Flags, "--cert-file", server.Cert, "--key-file", server.Key, "--trusted-ca-file", ca.File, "--client-cert-auth")
		opt.ClientTLS, s.rootFlags = ca.Client(t, root), []string{"--cacert", ca.File, "--cert", root.Cert, "--key", root.Key}
	}
	s.Cluster = processes.Run(t, opt)
	for _, m := range s.Members {
		s.urls = append(s.urls, m.ClientURL())
	}
	s.root = s.as("root")
	s.addAdministrator("root")
	must(s.root.AuthEnable(t.Context()))(t)
	s.root = s.as("root")
	// Only from cluster version 5 does this call get as far as the tenant.
	testcluster.Wait(t, func() string { return "cluster version 5" }, func() bool {
		_, err := adminpb.NewTenantDeparturesClient(s.root.ActiveConnection()).Unfence(t.Context(), &adminpb.UnfenceRequest{Name: "none"})
		return strings.Contains(fmt.Sprint(err), "does not exist")
	})
	return s
}

func (s *shippedSite) as(user string) *clientv3.Client {
	cfg := clientv3.Config{Endpoints: s.urls, Username: user, Password: user, Logger: zap.NewNop(), DialTimeout: hangLimit}
	if s.ca != nil {
		cfg.Username, cfg.Password, cfg.TLS = "", "", s.ca.Client(s.t, s.ca.Issue(s.t, user, nil))
	}
	c := must(clientv3.New(cfg))(s.t)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (s *shippedSite) endpoints() string { return strings.Join(s.urls, ",") }

// hawser runs a command as root.
func (s *shippedSite) hawser(args ...string) string {
	s.t.Helper()
	return run(s.t, compat.ShippedBinary(s.t), slices.Concat(args, s.rootFlags, []string{"--endpoints", s.endpoints(), "--command-timeout", "30s"})...)
}

func (s *shippedSite) addAdministrator(name string) {
	must(s.root.UserAdd(s.t.Context(), name, name))(s.t)
	must(s.root.UserGrantRole(s.t.Context(), name, "root"))(s.t)
}

// addTenant creates a tenant with a user of its name.
func (s *shippedSite) addTenant(name string) {
	must(s.root.UserAdd(s.t.Context(), name, name))(s.t)
	s.hawser("tenant", "create", name, "--prefix", "/"+name+"/", "--users", name)
}

// promote runs a command that promotes, and returns for how long it has held requests.
func (s *shippedSite) promote(args ...string) time.Duration {
	s.t.Helper()
	var status struct {
		Promotion struct {
			PauseMs int64 `json:"pause_ms"`
		}
	}
	check(s.t, json.Unmarshal([]byte(s.hawser(append(args, "-o", "json")...)), &status))
	return time.Duration(status.Promotion.PauseMs) * time.Millisecond
}

// addBusyNeighbour creates a tenant that writes and compacts until stop. A failed request fails the test.
func (s *shippedSite) addBusyNeighbour() (stop func()) {
	s.addTenant("neighbour")
	return s.startNeighbour()
}

func (s *shippedSite) startNeighbour() (stop func()) {
	c := s.as("neighbour")
	return repeat(s.t, 10*time.Millisecond, func(ctx context.Context, i int) error {
		put, err := c.Put(ctx, fmt.Sprint(i%100), strings.Repeat("v", 1000))
		if err == nil && i%500 == 0 {
			_, err = c.Compact(ctx, put.Header.Revision)
		}
		if err != nil {
			return fmt.Errorf("the neighbour: %w", err)
		}
		return nil
	})
}

// repeat takes steps until one fails the test, or until stop or the test's end, which both wait for the last one.
func repeat(t *testing.T, interval time.Duration, step func(ctx context.Context, i int) error) (stop func()) {
	going, end := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for i, pace := 0, time.Tick(interval); going.Err() == nil; i++ {
			ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
			err := step(ctx, i)
			if cancel(); err != nil && t.Context().Err() == nil {
				t.Error(err)
				return
			}
			<-pace
		}
	})
	stop = func() { end(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// eventually waits until a check passes. It ends the test as soon as that has failed elsewhere.
func eventually(t *testing.T, passes func() error) {
	t.Helper()
	poll, end := time.Tick(100*time.Millisecond), time.Now().Add(hangLimit)
	for err := passes(); err != nil || t.Failed(); err = passes() {
		if (<-poll).After(end) || t.Failed() {
			t.Fatal("gave up waiting:", err)
		}
	}
}

// awaitMore waits until a count has grown.
func awaitMore(t *testing.T, count func() int64, more int64) {
	t.Helper()
	want := count() + more
	eventually(t, func() error {
		if got := count(); got < want {
			return fmt.Errorf("%d of %d steps", got, want)
		}
		return nil
	})
}

// startProgram runs a program until stop or the test's end. It logs to its directory, and a failed test shows the end of that.
func startProgram(t *testing.T, cmd *exec.Cmd) (stop func()) {
	log := must(os.OpenFile(filepath.Join(cmd.Dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))(t)
	defer log.Close()
	cmd.Stderr, cmd.SysProcAttr = log, cmp.Or(cmd.SysProcAttr, new(syscall.SysProcAttr))
	cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM
	check(t, child.Start(cmd))
	stop = sync.OnceFunc(func() {
		defer time.AfterFunc(hangLimit, func() { _ = cmd.Process.Kill() }).Stop()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the log of %s ends with:\n%s", cmd.Path, text[max(0, len(text)-3000):])
		}
		_ = cmd.Process.Signal(syscall.SIGTERM) // It may have exited.
		_ = cmd.Wait()
	})
	t.Cleanup(stop)
	return stop
}
