// Package large loads one member with many small keys, and measures what its operations cost at that size.
package large

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	quietRate = 200
	// quietPatience is the default deadline of etcdctl.
	quietPatience = 5 * time.Second
)

// store is a cluster under measurement.
type store struct {
	*harness.Run
	cluster *harness.Cluster
	// peakMiB and quietP99 are the highest of the steps so far.
	peakMiB, quietP99 float64
}

// step is an operation on the store. The quiet client pauses during one that counts the CPU of
// requests, or that stops the only voter.
type step struct {
	name        string
	run         func(*store, context.Context) error
	pausesQuiet bool
}

var steps = []step{
	{name: "the load", run: (*store).load},
	{name: "gets and puts", run: (*store).points, pausesQuiet: true},
	{name: "the start after a kill", run: (*store).crash, pausesQuiet: true},
	{name: "the start after a stop", run: (*store).restart, pausesQuiet: true},
	{name: "the backup", run: (*store).backup},
	{name: "the addition of a member", run: (*store).addMember},
	{name: "the check of all keys", run: (*store).verify},
}

// Store runs the steps on Sizes.Keys keys, a multiple of 1,000. A start ends when the member has idled for Sizes.Settle.
func Store(ctx context.Context, r *harness.Run) error {
	spec := harness.Spec{Members: 1, HawserFlags: []string{"--memory-limit-bytes", "4GiB"}}
	return r.Alone(ctx, spec.Rivals(), func(c *harness.Cluster) error {
		s := &store{Run: r, cluster: c}
		for _, st := range steps {
			if err := s.take(ctx, st); err != nil {
				return fmt.Errorf("%s: %w", st.name, err)
			}
		}
		s.compare("Peak memory of a member", s.peakMiB, harness.MiB)
		s.compare("p99 of another client's puts, in the worst step", s.quietP99, harness.Millis)
		return nil
	})
}

func (s *store) compare(name string, value float64, unit harness.Unit) {
	s.Compare(s.cluster.Name, name, value, unit)
}

// take runs a step beside the quiet client. A failed request of that client is an error for Hawser, and a note for etcd.
func (s *store) take(ctx context.Context, st step) error {
	var (
		quiet     sync.WaitGroup
		latencies harness.Samples
		failures  harness.Tally
	)
	sending, stop := context.WithCancel(ctx)
	if !st.pausesQuiet {
		quiet.Go(func() {
			harness.AtRate(sending, quietRate, func(i int, due time.Time) {
				if err := s.quietRequest(ctx, i, due, &latencies); err != nil {
					failures.Fail(ctx, err)
				}
			})
		})
	}
	err := st.run(s, ctx)
	stop()
	quiet.Wait()
	if failed := failures.Take().Failures; len(failed) > 0 {
		if s.cluster.Name != harness.Etcd {
			return errors.Join(err, fmt.Errorf("the quiet client has failed: %v", failed))
		}
		s.Note("On etcd, some requests of the other client failed during %s.", st.name)
	}
	used, usageErr := s.cluster.Usages()
	s.peakMiB = max(s.peakMiB, used.PeakMiB())
	s.quietP99 = max(s.quietP99, latencies.Take().Millis(0.99))
	return errors.Join(err, usageErr)
}

// quietRequest times a put without retries, and reads every tenth back.
func (s *store) quietRequest(ctx context.Context, i int, due time.Time, latencies *harness.Samples) error {
	ctx, cancel := context.WithTimeout(ctx, quietPatience)
	defer cancel()
	key := fmt.Appendf(nil, "/quiet/%03d", i%1000)
	_, err := pb.NewKVClient(s.cluster.Pool[0]).Put(ctx, &pb.PutRequest{Key: key, Value: key}, grpc.WaitForReady(true))
	latencies.Add(time.Since(due))
	if err == nil && i%10 == 0 {
		_, err = harness.Get(ctx, s.cluster.Pool[0], key)
	}
	return err
}

// points gets random keys, and then overwrites others with the values that they have.
func (s *store) points(ctx context.Context) error {
	requests := min(20_000, s.Keys/10)
	measure := func(name string, request func(n int) error) error {
		m, err := s.cluster.Measure(func() (harness.Measured, error) {
			err := harness.Each(ctx, loadClients, requests, func(context.Context, int, int) error { return request(rand.IntN(s.Keys)) })
			return harness.Measured{Operations: requests}, err
		})
		if err == nil {
			s.compare(name, m.Micros(), harness.Micros)
		}
		return err
	}
	conn := s.cluster.Conns[0]
	err := measure("CPU of a random get, just after the load", func(n int) error {
		_, err := harness.Get(ctx, conn, keyOf(n))
		return err
	})
	if err != nil {
		return err
	}
	return measure("CPU of a random put, just after the load", func(n int) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: keyOf(n), Value: valueOf(n)})
		return err
	})
}

func (s *store) crash(ctx context.Context) error {
	s.cluster.Members[0].Kill()
	return s.start(ctx, "Start after `kill -9`")
}

func (s *store) restart(ctx context.Context) error {
	if err := s.cluster.Members[0].Terminate(ctx); err != nil {
		return err
	}
	return s.start(ctx, "Start after a stop")
}

// start times the start of the first member, and waits until it is idle.
func (s *store) start(ctx context.Context, name string) error {
	took, err := s.cluster.Restart(ctx, s.cluster.Members[0])
	if err != nil {
		return err
	}
	s.compare(name, took.Seconds(), harness.Seconds)
	return s.cluster.AwaitIdle(ctx, s.Settle)
}

// backup times `hawser backup create`, which etcd lacks.
func (s *store) backup(ctx context.Context) error {
	if s.cluster.Name == harness.Etcd {
		return nil
	}
	began := time.Now()
	cmd := exec.CommandContext(ctx, s.Hawser, "backup", "create", filepath.Join(s.cluster.Dir, "backup"), "--endpoints", s.cluster.Members[0].ClientURL())
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	s.compare("Backup", time.Since(began).Seconds(), harness.Seconds)
	return nil
}

// addMember adds a learner, promotes it as soon as the cluster allows, and waits until it serves.
func (s *store) addMember(ctx context.Context) error {
	began := time.Now()
	m, err := s.cluster.NewMember()
	if err != nil {
		return err
	}
	members := pb.NewClusterClient(s.cluster.Conns[0])
	added, err := members.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL()}, IsLearner: true})
	if err != nil {
		return err
	}
	if err := m.Join(added.Members); err != nil {
		return err
	}
	for {
		_, refusal := members.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: added.Member.ID})
		if refusal == nil {
			break
		}
		if err := errors.Join(harness.Pause(ctx, 100*time.Millisecond), s.cluster.Ended()); err != nil {
			return errors.Join(err, refusal)
		}
	}
	err = s.cluster.Await(ctx, m)
	s.compare("Adding a member", time.Since(began).Seconds(), harness.Seconds)
	return err
}
