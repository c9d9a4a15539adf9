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

const (
	pointClients = 64
	// pointTurns is how often each cluster gets a turn at gets, and at puts.
	pointTurns = 3
	// smallerBy is how many times fewer keys the store has that Growth compares with.
	smallerBy = 20
)

// workload is the keys of a store, and the size of their values.
type workload struct {
	*harness.Run
	keys, valueBytes int
}

// work is a row of the table. run returns the number of its operations in one turn.
type work struct {
	rate, cpu string
	turns     int
	run       func(workload, context.Context, *harness.Cluster) (int, error)
}

var (
	loading   = work{"Keys loaded", "CPU per key loaded", 1, workload.putAll}
	rewriting = work{"Keys written again", "CPU per key written again", 1, workload.putAll}
	getting   = work{"Random gets", "CPU per get", pointTurns, workload.getRandom}
	putting   = work{"Random puts", "CPU per put", pointTurns, workload.putRandom}
	streaming = work{"Keys streamed", "CPU per key streamed", 1, workload.stream}
	saving    = work{"Keys saved in a snapshot", "", 1, workload.save}
	restoring = work{"Keys restored from it", "", 1, workload.restore}

	compacting         = work{"Keys whose history is compacted", "", 1, workload.compact}
	savingCompacted    = work{"Keys saved after the compaction", "", 1, workload.save}
	restoringCompacted = work{"Keys restored after the compaction", "", 1, workload.restore}
)

// Work returns the section for a store of Sizes.Keys keys. Both clusters run at once, and take turns at each work. A turn ends
// once its cluster has been idle for Sizes.Settle, so CPU includes the background work that it has caused.
func Work(members, valueBytes int) func(context.Context, *harness.Run) error {
	return func(ctx context.Context, r *harness.Run) error {
		l := workload{r, r.Keys, valueBytes}
		return l.inRounds(ctx, members, func(all []*harness.Cluster) error {
			return l.compare(ctx, all, loading, rewriting, getting, putting, streaming, saving, restoring, compacting, savingCompacted, restoringCompacted)
		})
	}
}

// Growth is Work for a store that is too large to be written twice or saved in a benchmark's time. It also compares
// Hawser's gets with those of a smaller store.
func Growth(ctx context.Context, r *harness.Run) error {
	l := workload{r, r.Keys, smallBytes}
	return l.inRounds(ctx, 1, func(all []*harness.Cluster) error {
		if err := l.compare(ctx, all, loading, getting); err != nil {
			return err
		}
		hawser := all[slices.IndexFunc(all, func(c *harness.Cluster) bool { return c.Name == harness.Hawser })]
		if err := l.compareWithSmaller(ctx, hawser); err != nil {
			return err
		}
		return l.compare(ctx, all, putting, streaming)
	})
}

// inRounds calls round with new clusters of both systems, whose order alternates.
func (l workload) inRounds(ctx context.Context, members int, round func([]*harness.Cluster) error) error {
	order := harness.Spec{Members: members, Conns: 6}.Rivals()
	for range l.Rounds {
		if err := l.AtOnce(ctx, order, round); err != nil {
			return err
		}
		slices.Reverse(order)
	}
	return nil
}

// compare records the figures of works.
func (l workload) compare(ctx context.Context, all []*harness.Cluster, works ...work) error {
	for _, w := range works {
		sums, err := harness.InTurns(all, w.turns, func(c *harness.Cluster) (harness.Measured, error) { return l.turn(ctx, w, c) })
		if err != nil {
			return fmt.Errorf("%s: %w", w.rate, err)
		}
		for i, c := range all {
			l.Compare(c.Name, w.rate, sums[i].Rate(), harness.PerSecond)
			if w.cpu != "" {
				l.Compare(c.Name, w.cpu, sums[i].Micros(), harness.Micros)
			}
		}
	}
	return nil
}

// compareWithSmaller records what a get costs on a large store of Hawser, as a multiple of one on a smaller store.
func (l workload) compareWithSmaller(ctx context.Context, large *harness.Cluster) error {
	small, err := l.Start(ctx, harness.Spec{Name: "smaller", Members: 1, Conns: len(large.Pool)})
	if err != nil {
		return err
	}
	defer small.Stop()
	smaller := workload{l.Run, l.keys / smallerBy, l.valueBytes}
	if _, err := smaller.turn(ctx, loading, small); err != nil {
		return err
	}
	loads := map[*harness.Cluster]workload{large: l, small: smaller}
	sums, err := harness.InTurns([]*harness.Cluster{large, small}, getting.turns, func(c *harness.Cluster) (harness.Measured, error) {
		return loads[c].turn(ctx, getting, c)
	})
	if err != nil {
		return err
	}
	l.Show(harness.Hawser, "CPU per get, relative to a store that is 20 times smaller", sums[0].Micros()/sums[1].Micros(), "x")
	return nil
}

// turn does a work once, and waits until the cluster has settled.
func (l workload) turn(ctx context.Context, w work, c *harness.Cluster) (harness.Measured, error) {
	began := time.Now()
	operations, err := w.run(l, ctx, c)
	done := harness.Measured{Operations: operations, Elapsed: time.Since(began)}
	return done, errors.Join(err, c.AwaitIdle(ctx, l.Settle))
}

func (l workload) putAll(ctx context.Context, c *harness.Cluster) (int, error) {
	return l.keys, loadKeys(ctx, c.Pool, 0, l.keys, l.valueBytes)
}

func (l workload) getRandom(ctx context.Context, c *harness.Cluster) (int, error) {
	m, err := harness.Saturate(ctx, c.Pool, pointClients, l.Time, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := harness.Get(ctx, conn, keyOf(rand.IntN(l.keys)))
		return err
	})
	return m.Operations, err
}

func (l workload) putRandom(ctx context.Context, c *harness.Cluster) (int, error) {
	m, err := harness.Saturate(ctx, c.Pool, pointClients, l.Time, func(ctx context.Context, conn *grpc.ClientConn) error {
		n := rand.IntN(l.keys)
		value := appendValue(make([]byte, 0, l.valueBytes), n, l.valueBytes)
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: keyOf(n), Value: value})
		return err
	})
	return m.Operations, err
}

func (l workload) stream(ctx context.Context, c *harness.Cluster) (int, error) {
	return l.keys, harness.StreamKeys(ctx, c.Pool[0], dataPrefix, dataPrefix+"\xff", l.keys)
}

// compact returns once all history is removed. It does not defragment.
func (l workload) compact(ctx context.Context, c *harness.Cluster) (int, error) {
	kv := pb.NewKVClient(c.Pool[0])
	now, err := kv.Range(ctx, &pb.RangeRequest{Key: keyOf(0)})
	if err != nil {
		return 0, err
	}
	_, err = kv.Compact(ctx, &pb.CompactionRequest{Revision: now.Header.Revision, Physical: true})
	return l.keys, err
}

func snapshotOf(c *harness.Cluster) string { return filepath.Join(c.Dir, "snapshot.db") }

// save uses etcdctl for both systems.
func (l workload) save(ctx context.Context, c *harness.Cluster) (int, error) {
	etcdctl, err := etcdtools.Etcdctl.Build()
	if err != nil {
		return 0, err
	}
	return l.keys, command(ctx, etcdctl, "snapshot", "save", snapshotOf(c), "--endpoints", c.Members[0].ClientURL())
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
	return l.keys, errors.Join(err, os.RemoveAll(dir), os.Remove(snapshotOf(c)))
}

func command(ctx context.Context, program string, args ...string) error {
	if output, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}
