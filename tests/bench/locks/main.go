// Command locks lets many sessions contend for one lock, on etcd and on Hawser. Each takes it once.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const lockName = "/lock"

func main() { harness.Main("locks", run) }

func run(ctx context.Context, args []string) error {
	f := flag.NewFlagSet("locks", flag.ContinueOnError)
	waiters := f.Int("waiters", 2000, "sessions that ask for the lock at once")
	members := f.Int("members", 3, "members of each cluster")
	hawser := f.String("hawser", filepath.Join("bin", "hawser"), "binary of Hawser")
	hawserFlags := f.String("hawser-flags", "", "more flags for Hawser, separated by spaces")
	dir := f.String("dir", filepath.Join("bin", "bench"), "directory for the data")
	limit := f.Duration("limit", 2*time.Minute, "how long a session waits")
	if err := f.Parse(args); err != nil {
		return err
	}
	if *waiters < 1 || *members < 1 || f.NArg() > 0 {
		return errors.New("-waiters and -members must be positive, and there are no arguments")
	}
	for _, system := range []string{"etcd", "hawser"} {
		binary, err := harness.Binary(system, *hawser)
		if err != nil {
			return err
		}
		opt := processes.Options{Binary: binary, Dir: *dir, Members: *members}
		if system == "hawser" {
			opt.Flags = strings.Fields(*hawserFlags)
		}
		result, err := measure(ctx, opt, *waiters, *limit)
		if err != nil {
			return fmt.Errorf("%s: %w", system, err)
		}
		fmt.Printf("%s: %s\n", system, result)
	}
	return nil
}

func measure(ctx context.Context, opt processes.Options, waiters int, limit time.Duration) (string, error) {
	cluster, err := harness.Start(ctx, opt)
	if err != nil {
		return "", err
	}
	defer cluster.Stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{cluster.Members[0].ClientURL()}, Context: ctx, Logger: zap.NewNop()})
	if err != nil {
		return "", err
	}
	defer client.Close()
	sessions := make([]*concurrency.Session, waiters)
	err = harness.Each(ctx, 16, waiters, func(_ context.Context, _, i int) (err error) {
		sessions[i], err = concurrency.NewSession(client)
		return err
	})
	if err != nil {
		return "", err
	}
	began := time.Now()
	outcomes := contend(ctx, sessions, limit)
	elapsed := time.Since(began)
	left, err := client.Get(ctx, lockName, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return "", err
	}
	used, err := cluster.Usages()
	return fmt.Sprintf("%.1f s, %.1f s of CPU, %d orphaned keys, %v", elapsed.Seconds(), used.Sum().CPU.Seconds(), left.Count, outcomes), err
}

// contend counts the sessions by their outcomes.
func contend(ctx context.Context, sessions []*concurrency.Session, limit time.Duration) map[string]int {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var (
		all sync.WaitGroup
		mu  sync.Mutex
	)
	outcomes := map[string]int{}
	for _, session := range sessions {
		all.Go(func() {
			outcome := lockOnce(ctx, concurrency.NewMutex(session, lockName))
			mu.Lock()
			defer mu.Unlock()
			outcomes[outcome]++
		})
	}
	all.Wait()
	return outcomes
}

func lockOnce(ctx context.Context, m *concurrency.Mutex) (outcome string) {
	if err := m.Lock(ctx); err != nil {
		return "lock: " + err.Error()
	}
	if err := m.Unlock(ctx); err != nil {
		return "unlock: " + err.Error()
	}
	return "served"
}
