package main

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const tableHeader = "| Step | Time | Members' CPU | Peak memory | Quiet client: p99; failures | Result |\n|---|---|---|---|---|---|"

// store is a cluster under measurement.
type store struct {
	options
	cluster *harness.Cluster
	first   *processes.Member
	// kv and quiet have separate connections to the first member.
	kv, quiet pb.KVClient
	// old is a moment of the load, and newestRevision that of its last transaction.
	old            moment
	newestRevision int64
	// rejections counts the transactions that the load had to repeat.
	rejections atomic.Int64
	// endedCPU is that of the processes that have ended.
	endedCPU     time.Duration
	quietFailure error
}

func newStore(o options, cluster *harness.Cluster) (*store, error) {
	conns, err := cluster.Connect(cluster.Members, 1)
	if err != nil {
		return nil, err
	}
	return &store{options: o, cluster: cluster, first: cluster.Members[0], kv: pb.NewKVClient(cluster.Conns[0]), quiet: pb.NewKVClient(conns[0])}, nil
}

// usage returns the CPU time of all members so far, and the highest of their peaks of memory.
func (s *store) usage() (cpu time.Duration, peakBytes int64, _ error) {
	all, err := s.cluster.Usages()
	for _, u := range all {
		peakBytes = max(peakBytes, u.PeakBytes)
	}
	return s.endedCPU + all.Sum().CPU, peakBytes, err
}

// timed returns the time that some work takes, and the members' CPU time.
func (s *store) timed(work func() error) (elapsed, cpu time.Duration, _ error) {
	before, _, err := s.usage()
	if err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return time.Since(began), 0, err
	}
	elapsed = time.Since(began)
	after, _, err := s.usage()
	return elapsed, after - before, err
}

// measure runs a step and prints its row.
func (s *store) measure(ctx context.Context, st step) error {
	for _, m := range s.cluster.Members {
		if err := m.ResetPeak(); err != nil {
			return err
		}
	}
	stopQuiet := func() string { return "paused" }
	if !st.alone {
		stopQuiet = s.startQuiet(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, s.stepLimit)
	defer cancel()
	var result string
	elapsed, cpu, err := s.timed(func() (err error) {
		result, err = st.run(s, limited)
		return err
	})
	quiet := stopQuiet()
	if err != nil {
		fmt.Printf("| %s | %.3f s | | | %s | Failed: %q |\n", st.title, elapsed.Seconds(), quiet, err)
		return fmt.Errorf("%s: %w", st.name, err)
	}
	_, peak, err := s.usage()
	fmt.Printf("| %s | %.3f s | %.2f s | %d MiB | %s | %s |\n", st.title, elapsed.Seconds(), cpu.Seconds(), peak>>20, quiet, result)
	return err
}

// quietPatience is the default deadline of etcdctl.
const quietPatience = 5 * time.Second

// startQuiet puts keys at a fixed rate without retries, and reads every tenth back. stop returns its figures.
func (s *store) startQuiet(ctx context.Context) (stop func() string) {
	var (
		running   sync.WaitGroup
		latencies harness.Samples
		mu        sync.Mutex
		failures  int
	)
	sending, cancel := context.WithCancel(ctx)
	running.Go(func() {
		harness.AtRate(sending, s.quietRate, func(i int, due time.Time) {
			ctx, cancel := context.WithTimeout(ctx, quietPatience)
			defer cancel()
			key := fmt.Appendf(nil, "/quiet/%03d", i%1000)
			_, err := s.quiet.Put(ctx, &pb.PutRequest{Key: key, Value: key}, grpc.WaitForReady(true))
			latencies.Add(time.Since(due))
			if err == nil && i%10 == 0 {
				_, err = s.quiet.Range(ctx, &pb.RangeRequest{Key: key})
			}
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures++
				s.quietFailure = cmp.Or(s.quietFailure, fmt.Errorf("quiet client: %w", err))
			}
		})
	})
	return func() string {
		cancel()
		running.Wait()
		return fmt.Sprintf("%.1f ms; %d", latencies.Take().Millis(0.99), failures)
	}
}
