package kube

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// patience bounds every call, and the wait for a backlog.
const patience = 2 * time.Minute

// sustainedP99 bounds the p99 of writes and of event delivery at a rate that is sustained.
const sustainedP99 = time.Second

// load is the workload on one filled cluster.
type load struct {
	o       *options
	cluster *harness.Cluster
	writer  *writer
	checker *checker
	// abort ends the run with an error.
	abort context.CancelCauseFunc

	writes, lists harness.Samples
	errors        atomic.Int64
	// listed counts the lists. compactNext is the revision of the next compaction, and compacted
	// that of the last.
	listed                 int
	compactNext, compacted int64
	// keepHistory suspends compactions.
	keepHistory bool
}

// watch starts the apiservers' watches, and returns a function that stops them.
func (l *load) watch(ctx context.Context) (stop func(), err error) {
	conns, err := l.cluster.Connect(l.cluster.Members, apiservers)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	stop = func() {
		cancel()
		all.Wait()
	}
	_, revision, err := l.countEvents(ctx)
	if err != nil {
		stop()
		return nil, err
	}
	l.writer.revision.Store(revision)
	for i, conn := range conns {
		all.Go(func() {
			if err := watch(ctx, conn, i, revision, l.checker); ctx.Err() == nil {
				l.abort(fmt.Errorf("watch of apiserver %d: %w", i, err))
			}
		})
	}
	return stop, nil
}

func (l *load) countEvents(ctx context.Context) (keys, revision int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	// A read can time out while a member recovers from an overload.
	for {
		keys, revision, err = count(ctx, pb.NewKVClient(l.cluster.Conns[0]), eventPrefix)
		if err == nil || harness.Pause(ctx, time.Second) != nil {
			return keys, revision, err
		}
	}
}

// step is the outcome of a period at one rate. Latencies count from the scheduled time.
type step struct {
	Rate    int
	Seconds float64
	// Writes succeeded. Unsent writes were dropped because the backlog had grown too long.
	Writes int
	Unsent int
	// Errors counts failed writes, lists and compactions.
	Errors         int64
	WriteP50Millis float64
	WriteP99Millis float64
	EventP99Millis float64
	ListP50Millis  float64
	Sustained      bool
}

func (s step) String() string {
	line := fmt.Sprintf("%d/s: writes p50 %.1f ms, p99 %.1f ms; events p99 %.1f ms; %d errors", s.Rate, s.WriteP50Millis, s.WriteP99Millis, s.EventP99Millis, s.Errors)
	if !s.Sustained {
		line += fmt.Sprintf("; NOT SUSTAINED, %d writes unsent", s.Unsent)
	}
	return line
}

// take summarises what has completed since the last call.
func (l *load) take(rate int, took time.Duration, unsent int) step {
	writes, events, lists := l.writes.Take(), l.checker.lags.Take(), l.lists.Take()
	s := step{
		Rate: rate, Seconds: took.Seconds(), Writes: len(writes), Unsent: unsent, Errors: l.errors.Swap(0),
		WriteP50Millis: writes.Millis(0.5), WriteP99Millis: writes.Millis(0.99),
		EventP99Millis: events.Millis(0.99), ListP50Millis: lists.Millis(0.5),
	}
	s.Sustained = s.Writes > 0 && unsent == 0 && s.Errors == 0 && max(s.WriteP99Millis, s.EventP99Millis) < sustainedP99.Seconds()*1000
	return s
}

// run applies the workload at a rate, drains it, and verifies the events. It gives up when a write
// would start more than maxBacklog late.
func (l *load) run(ctx context.Context, rate int, d, maxBacklog time.Duration) (step, error) {
	begin := time.Now()
	var chores sync.WaitGroup
	writing, stop := context.WithTimeout(ctx, d)
	defer stop()
	if !l.keepHistory {
		chores.Go(func() { every(writing, l.o.CompactEvery, func() { l.try(ctx, l.compact) }) })
	}
	chores.Go(func() { every(writing, l.o.ListEvery, func() { l.try(ctx, l.list) }) })
	unsent := schedule(ctx, rate, d, maxBacklog, l.o.Clients, func() func(int, time.Time) {
		buffer := make([]byte, maxPodBytes)
		return func(i int, due time.Time) {
			// The extra term keeps a kind of write from always going to the same members.
			c := call{l.cluster.Conns[(i+i/100)%len(l.cluster.Conns)], due, buffer}
			if l.try(ctx, func(ctx context.Context) error { return l.writer.write(ctx, c, i) }) {
				l.writes.Add(time.Since(due))
			}
		}
	})
	stop()
	took := time.Since(begin)
	chores.Wait()
	err := l.drain(ctx)
	return l.take(rate, took, unsent), err
}

// try makes a call and counts its failure.
func (l *load) try(ctx context.Context, do func(context.Context) error) (ok bool) {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch err := do(limited); {
	case err == nil:
		return true
	case errors.Is(err, errWrongResult):
		l.abort(err)
	case ctx.Err() == nil && l.errors.Add(1) == 1:
		harness.Say("first error: %v", err)
	}
	return false
}

// compact compacts to the revision of its previous call, as kube-apiserver does.
func (l *load) compact(ctx context.Context) error {
	revision := l.compactNext
	l.compactNext = l.writer.revision.Load()
	if revision <= l.compacted {
		return nil
	}
	l.compacted = revision
	_, err := pb.NewKVClient(l.cluster.Conns[0]).Compact(ctx, &pb.CompactionRequest{Revision: revision})
	return err
}

// list lists the pods of the next namespace on the next member.
func (l *load) list(ctx context.Context) error {
	begin := time.Now()
	l.listed++
	err := listPages(ctx, pb.NewKVClient(l.cluster.Conns[l.listed%len(l.cluster.Conns)]), namespace(podPrefix, l.listed%l.writer.objects.namespaces()))
	if err == nil {
		l.lists.Add(time.Since(begin))
	}
	return err
}

// drain waits until the apiservers have every event, and verifies what they got.
func (l *load) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	events, revision, err := l.countEvents(ctx)
	for err == nil && !l.checker.reached(revision) {
		err = harness.Pause(ctx, progressEvery/4)
	}
	if err != nil {
		return fmt.Errorf("waiting for the events up to revision %d: %w", revision, err)
	}
	return l.checker.verify(revision, events)
}
