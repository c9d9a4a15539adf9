package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// target is a server under test: etcd, or Hawser with a number of ranges.
type target struct {
	name   string
	binary string
	// ranges is the number of ranges, 0 for etcd.
	ranges int
	// otherBuild is set if the name gave the binary.
	otherBuild bool
	// proxied is set if clients use a standalone proxy, whose work counts as the server's.
	proxied bool
}

// parseTarget reads "etcd", "hawser-N" or "hawser-N+proxy". Each may be followed by "=BINARY" for another build.
func parseTarget(name string) (target, error) {
	if name, binary, ok := strings.Cut(name, "="); ok {
		t, err := parseTarget(name)
		t.name, t.binary, t.otherBuild = name+"-"+filepath.Base(binary), binary, true
		return t, err
	}
	if name == "etcd" {
		return target{name: name}, nil
	}
	ranges, proxied := strings.CutSuffix(strings.TrimPrefix(name, "hawser-"), "+proxy")
	n, err := strconv.Atoi(ranges)
	if err != nil || !strings.HasPrefix(name, "hawser-") || n < 1 || n > namespaces {
		return target{}, fmt.Errorf("target %q: etcd, or hawser-N or hawser-N+proxy with N ranges, 1 to %d", name, namespaces)
	}
	return target{name: name, ranges: n, proxied: proxied}, nil
}

// quotaBytes is far above what is stored: a quota is not what is measured.
const quotaBytes = 32 << 30

// server is a running target.
type server struct {
	*harness.Cluster
	target target
	pool   pool
}

// start starts a target with an empty store, and splits its keyspace evenly at namespaces.
func (b *bench) start(ctx context.Context, t target) (*server, error) {
	flags := []string{"--quota-backend-bytes", strconv.Itoa(quotaBytes), "--log-level", "info"}
	if b.Profiles != "" || b.wants(serialName) {
		flags = append(flags, "--enable-pprof")
	}
	if t.proxied && b.Members == 1 {
		flags = append(flags, "--accept-proxies")
	}
	c, err := harness.Start(ctx, processes.Options{Binary: t.binary, Dir: b.Dir, Members: b.Members, Flags: flags})
	if err != nil {
		return nil, err
	}
	c.Keep = b.Keep
	s := &server{Cluster: c, target: t}
	var boundaries [][]byte
	for i := 1; i < t.ranges; i++ {
		boundaries = append(boundaries, namespacePrefix(i*namespaces/t.ranges))
	}
	// Only the build under test is known to have cluster versions.
	if t.ranges > 0 && !t.otherBuild {
		err = c.AwaitVersion(ctx)
	}
	if err == nil {
		err = c.Split(ctx, boundaries)
	}
	if err == nil && t.proxied {
		_, err = c.StartProxy(ctx, "--enable-pprof")
	}
	if err == nil {
		s.pool, err = c.Connect(s.Entries(), b.Conns)
	}
	if err != nil {
		c.Stop()
		return nil, err
	}
	return s, nil
}

// restart starts the first member after it was stopped, and returns the seconds to its first read.
func (s *server) restart(ctx context.Context) (seconds float64, _ error) {
	took, err := s.Restart(ctx, s.Members[0])
	if err == nil {
		s.pool, err = s.Connect(s.Entries(), len(s.pool))
	}
	return took.Seconds(), err
}

// awaitLog waits until the first member has logged text.
func (s *server) awaitLog(ctx context.Context, text string) error {
	for !strings.Contains(s.Members[0].Log(math.MaxInt), text) {
		if err := errors.Join(s.Ended(), harness.Pause(ctx, 20*time.Millisecond)); err != nil {
			return fmt.Errorf("waiting for %q in the log: %w", text, err)
		}
	}
	return nil
}
