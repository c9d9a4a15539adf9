package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// plane is a running control plane with its store. All of it listens on the loopback address.
type plane struct {
	name  string
	store *harness.Cluster
	api   *apiClient
	// apiserverPid is that of kube-apiserver.
	apiserverPid int

	// abort ends the run when a program exits, as a controller does that loses its leader election.
	abort context.CancelCauseFunc
	// cleanups undo the start, last first.
	cleanups []func()
}

func startPlane(ctx context.Context, o *options, t target, abort context.CancelCauseFunc) (*plane, error) {
	binary, err := harness.Binary(t.system, t.binary)
	if err != nil {
		return nil, err
	}
	// kubeadm sets this interval.
	flags := []string{"--watch-progress-notify-interval", "5s"}
	if o.Faults {
		flags = append(flags, "--replicas", "3")
	}
	if o.profiles != "" {
		flags = append(flags, "--enable-pprof")
	}
	p := &plane{name: t.name, abort: abort}
	if p.store, err = harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: o.Members, Flags: flags}); err != nil {
		return nil, err
	}
	if t.system == "hawser" {
		err = p.store.AwaitVersion(ctx)
	}
	if err == nil {
		err = p.startKubernetes(ctx, o)
	}
	if err != nil {
		p.stop(true)
		return nil, err
	}
	return p, nil
}

func (p *plane) startKubernetes(ctx context.Context, o *options) error {
	port, err := ports.Reserve(netip.MustParseAddr("127.0.0.1"))
	if err != nil {
		return err
	}
	p.cleanups = append(p.cleanups, port.Release)
	if p.api, err = newAPIClient(p.store.Dir, port.Address); err != nil {
		return err
	}
	var endpoints []string
	for _, m := range p.store.Members {
		endpoints = append(endpoints, m.ClientURL())
	}
	host, number, _ := strings.Cut(port.Address, ":")
	p.apiserverPid, err = p.start(filepath.Join(o.kubernetes, "kube-apiserver"), "--etcd-servers="+strings.Join(endpoints, ","),
		"--bind-address="+host, "--advertise-address="+host, "--secure-port="+number, "--endpoint-reconciler-type=none",
		"--tls-cert-file="+certificateFile, "--tls-private-key-file="+keyFile, "--token-auth-file="+tokenFile, "--authorization-mode=RBAC",
		"--service-account-issuer=benchmark", "--service-account-key-file="+certificateFile, "--service-account-signing-key-file="+keyFile,
		"--service-cluster-ip-range=10.96.0.0/16")
	if err != nil {
		return err
	}
	if err := await(ctx, "kube-apiserver", func() error { return p.api.get(ctx, "/readyz", nil) }); err != nil {
		return err
	}
	// With their default rate limits, the controllers and not the store would decide how long an update takes.
	for _, name := range controllers {
		_, err := p.start(filepath.Join(o.kubernetes, name), "--kubeconfig="+kubeconfigFile, "--secure-port=0", "--kube-api-qps=1000", "--kube-api-burst=1000")
		if err != nil {
			return err
		}
	}
	_, err = p.start(o.kwok, "--kubeconfig="+kubeconfigFile, "--manage-all-nodes", "--node-lease-duration-seconds=40", "--cidr=10.0.0.1/12")
	return err
}

// start runs a program in the store's directory, where it also logs.
func (p *plane) start(program string, args ...string) (pid int, _ error) {
	path, err := exec.LookPath(program)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return 0, fmt.Errorf("%w (make bench-controlplane installs it)", err)
	}
	home, err := filepath.Abs(p.store.Dir)
	if err != nil {
		return 0, err
	}
	log, err := os.Create(filepath.Join(home, filepath.Base(path)+".log"))
	if err != nil {
		return 0, err
	}
	defer log.Close()
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.Env = home, []string{"HOME=" + home}
	cmd.Stdout, cmd.Stderr = log, log
	process, err := child.SuperviseWith(cmd, child.Hooks{Cleanup: func(state *os.ProcessState, expected bool) {
		if !expected {
			p.abort(fmt.Errorf("%s has ended (%v); see %s", filepath.Base(path), state, log.Name()))
		}
	}})
	if err != nil {
		return 0, err
	}
	p.cleanups = append(p.cleanups, process.Kill)
	return process.Pid(), nil
}

// stop kills all processes. After a failure it keeps their logs.
func (p *plane) stop(failed bool) {
	for _, cleanup := range slices.Backward(p.cleanups) {
		cleanup()
	}
	if failed {
		say("the logs of %s are in %s", p.name, p.store.Dir)
	}
	p.store.Keep = failed
	p.store.Stop()
}

// profile saves a CPU profile of each member, which takes d.
func (p *plane) profile(ctx context.Context, d time.Duration, dir, label string) error {
	query := fmt.Sprintf("profile?seconds=%.0f", max(1, d.Seconds()))
	return harness.Together(ctx, len(p.store.Members), func(ctx context.Context, i int) error {
		m := p.store.Members[i]
		return harness.SaveProfile(ctx, m, query, d, filepath.Join(dir, fmt.Sprintf("%s-%s-%s.pb.gz", m.Name, p.name, label)))
	})
}
