package large

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// This file measures the everyday work of a large store, with default settings.

const pointClients = 64

// workload is the keys of a store, and the size of their values.
type workload struct {
	*harness.Run
	valueBytes int
}

// work is a row of the table. It returns the number of its operations.
type work struct {
	rate, cpu string
	run       func(workload, context.Context, *harness.Cluster) (int, error)
}

var works = []work{
	{"Keys loaded", "CPU per key loaded", workload.putAll},
	{"Keys written again", "CPU per key written again", workload.putAll},
	{"Random gets", "CPU per get", workload.getRandom},
	{"Random puts", "CPU per put", workload.putRandom},
	{"Keys streamed", "CPU per key streamed", workload.stream},
	{"Keys saved in a snapshot", "", workload.save},
	{"Keys restored from it", "", workload.restore},
}

// Work returns the section for a store of Sizes.Keys keys. Both clusters run at once, and take turns at each work. A turn ends
// once its cluster has been idle for Sizes.Settle, so CPU includes the background work that it has caused.
func Work(members, valueBytes int) func(context.Context, *harness.Run) error {
	return func(ctx context.Context, r *harness.Run) error {
		load, order := workload{r, valueBytes}, harness.Spec{Members: members, Conns: 6}.Rivals()
		for range r.Rounds {
			if err := r.AtOnce(ctx, order, func(all []*harness.Cluster) error { return load.round(ctx, all) }); err != nil {
				return err
			}
			slices.Reverse(order)
		}
		return nil
	}
}

func (l workload) round(ctx context.Context, all []*harness.Cluster) error {
	for _, w := range works {
		for _, c := range all {
			if err := l.turn(ctx, w, c); err != nil {
				return fmt.Errorf("%s, %s: %w", c.Name, w.rate, err)
			}
		}
	}
	return nil
}

func (l workload) turn(ctx context.Context, w work, c *harness.Cluster) error {
	m, err := c.Measure(func() (harness.Measured, error) {
		began := time.Now()
		operations, err := w.run(l, ctx, c)
		done := harness.Measured{Operations: operations, Elapsed: time.Since(began)}
		return done, errors.Join(err, c.AwaitIdle(ctx, l.Settle))
	})
	if err != nil {
		return err
	}
	l.Compare(c.Name, w.rate, m.Rate(), harness.PerSecond)
	if w.cpu != "" {
		l.Compare(c.Name, w.cpu, m.Micros(), harness.Micros)
	}
	return nil
}

func (l workload) putAll(ctx context.Context, c *harness.Cluster) (int, error) {
	return l.Keys, loadKeys(ctx, c.Pool, 0, l.Keys, l.valueBytes)
}

func (l workload) getRandom(ctx context.Context, c *harness.Cluster) (int, error) {
	m, err := harness.Saturate(ctx, c.Pool, pointClients, l.Time, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := harness.Get(ctx, conn, keyOf(rand.IntN(l.Keys)))
		return err
	})
	return m.Operations, err
}

func (l workload) putRandom(ctx context.Context, c *harness.Cluster) (int, error) {
	m, err := harness.Saturate(ctx, c.Pool, pointClients, l.Time, func(ctx context.Context, conn *grpc.ClientConn) error {
		n := rand.IntN(l.Keys)
		value := appendValue(make([]byte, 0, l.valueBytes), n, l.valueBytes)
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: keyOf(n), Value: value})
		return err
	})
	return m.Operations, err
}

func (l workload) stream(ctx context.Context, c *harness.Cluster) (int, error) {
	return l.Keys, harness.StreamKeys(ctx, c.Pool[0], dataPrefix, dataPrefix+"\xff", l.Keys)
}

func snapshotOf(c *harness.Cluster) string { return filepath.Join(c.Dir, "snapshot.db") }

// save uses etcdctl for both systems.
func (l workload) save(ctx context.Context, c *harness.Cluster) (int, error) {
	etcdctl, err := etcdtools.Etcdctl.Build()
	if err != nil {
		return 0, err
	}
	return l.Keys, command(ctx, etcdctl, "snapshot", "save", snapshotOf(c), "--endpoints", c.Members[0].ClientURL())
}

// restore uses each system's own command.
func (l workload) restore(ctx context.Context, c *harness.Cluster) (_ int, err error) {
	program, dir := l.Hawser, filepath.Join(c.Dir, "restored")
	if c.Name == harness.Etcd {
		if program, err = etcdtools.Etcdutl.Build(); err != nil {
			return 0, err
		}
	}
	err = command(ctx, program, "snapshot", "restore", snapshotOf(c), "--data-dir", dir)
	return l.Keys, errors.Join(err, os.RemoveAll(dir), os.Remove(snapshotOf(c)))
}

func command(ctx context.Context, program string, args ...string) error {
	if output, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}
