package backup

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/scaling"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

var (
	stormShare = flag.Float64("storm-share", 0.15, "the part of a core that each member of BenchmarkEventStorm has")
	stormRate  = flag.Int("storm-rate", 400, "the events per second that BenchmarkEventStorm offers")
	quietRate  = flag.Int("storm-quiet-rate", 12, "the writes per second of each quiet writer of BenchmarkEventStorm")
)

const (
	// A turn is measured for stormTurn, after stormLead in which queues fill or drain.
	stormTurn, stormLead = 5 * time.Second, time.Second
	// stormClients is the most events in flight.
	stormClients = 64
)

// BenchmarkEventStorm measures what a storm of events does to other writes. Each iteration is a calm turn and a stormy one.
// docs/internals/measuring.md has the method.
func BenchmarkEventStorm(b *testing.B) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		b.Skip("needs a kube-apiserver; run `make bench-kube-storm`")
	}
	for _, layout := range []struct {
		name            string
		rules, override bool
	}{{"recipe", true, true}, {"only-rules", true, false}, {"no-rules", false, false}} {
		b.Run(layout.name, func(b *testing.B) {
			launcher := must(scaling.Launcher(b.TempDir(), compat.ShippedBinary(b), *stormShare))(b)
			r := newBusyRecipe(b, launcher, "--heartbeat-interval=300", "--election-timeout=3000")
			start, endpoints := r.startOnAll, r.cluster.Members
			if layout.rules {
				r.setRules()
			}
			if layout.override {
				start, endpoints = r.startAsAdvised, r.others
			}
			s := &storm{b: b, members: r.cluster.Members, store: r.cluster.Client(b, endpoints...), quiet: newAPIServer(b, binary), noisy: newAPIServer(b, binary)}
			for _, server := range []*apiServer{s.quiet, s.noisy} {
				start(server)
				transport := server.client.Transport.(*http.Transport)
				transport.DisableKeepAlives, transport.MaxIdleConnsPerHost = false, stormClients
			}
			yieldCPU(b, s.noisy.pid)
			s.quiet.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
			s.measure()
		})
	}
}

// yieldCPU gives all threads of a process the lowest priority.
func yieldCPU(t testing.TB, pid int) {
	for _, thread := range must(os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)))(t) {
		check(t, unix.Setpriority(unix.PRIO_PROCESS, must(strconv.Atoi(thread.Name()))(t), 19))
	}
}

// storm has the clients of one cluster. The events have an API server of their own, so that its queues delay no other write.
type storm struct {
	b            *testing.B
	members      []*processes.Member
	store        *clientv3.Client
	quiet, noisy *apiServer
}

// weather adds up the turns of one kind.
type weather struct {
	// throughAPI and direct are the latencies of the two quiet writers.
	throughAPI, direct harness.Samples
	events             harness.Tally
	// cpu has the time of each member.
	cpu     [6]time.Duration
	idle    []float64
	elapsed time.Duration
}

func (s *storm) measure() {
	var rationing sync.WaitGroup
	defer rationing.Wait()
	ctx, cancel := context.WithCancel(s.b.Context())
	defer cancel()
	rationing.Go(func() {
		if err := scaling.Ration(ctx, *stormShare, s.members); err != nil {
			s.b.Error(err)
		}
	})
	s.turn(new(weather), true) // It warms up the servers.
	var calm, stormy weather
	for s.b.Loop() {
		s.turn(&calm, false)
		s.turn(&stormy, true)
	}
	s.b.ReportMetric(0, "ns/op")
	calmAPI, calmDirect := s.report("calm", &calm)
	stormyAPI, stormyDirect := s.report("storm", &stormy)
	s.b.ReportMetric(stormyAPI/calmAPI, "api-p99-ratio")
	s.b.ReportMetric(stormyDirect/calmDirect, "direct-p99-ratio")
}

// report logs the figures of some turns, and returns the p99 of each quiet writer.
func (s *storm) report(name string, w *weather) (throughAPI, direct float64) {
	api, store, events := w.throughAPI.Take(), w.direct.Take(), w.events.Take()
	var shares []string
	for _, used := range w.cpu {
		shares = append(shares, fmt.Sprintf("%.1f%%", 100*used.Seconds()/w.elapsed.Seconds()))
	}
	s.b.Logf("%s: %.0f events/s, failures %v; the members used %v of a core, and the machine was %.0f%% idle",
		name, float64(events.Operations)/w.elapsed.Seconds(), events.Failures, shares, 100*harness.Median(w.idle))
	s.b.Logf("%s: %d writes through kube-apiserver: %s; %d direct ones: %s", name, len(api), api.Summary(), len(store), store.Summary())
	return api.Millis(0.99), store.Millis(0.99)
}

// turn runs the quiet writers, with or without the storm, and adds what follows stormLead to w.
func (s *storm) turn(w *weather, stormy bool) {
	var loads sync.WaitGroup
	defer loads.Wait()
	ctx, cancel := context.WithCancel(s.b.Context())
	defer cancel()
	from := time.Now().Add(stormLead)
	if stormy {
		loads.Go(func() { s.sendEvents(ctx, from, &w.events) })
	}
	loads.Go(func() { s.writeQuietly(ctx, from, &w.throughAPI, s.createConfigMap) })
	// The two writers take turns, so that they do not queue behind each other.
	check(s.b, harness.Pause(ctx, time.Second/time.Duration(*quietRate)/2))
	loads.Go(func() { s.writeQuietly(ctx, from, &w.direct, s.createKey) })

	check(s.b, harness.Pause(ctx, time.Until(from)))
	before := must(harness.ReadTicks())(s.b)
	for i, m := range s.members {
		w.cpu[i] -= must(processes.CPUTime(m.Pid()))(s.b)
	}
	check(s.b, harness.Pause(ctx, stormTurn))
	for i, m := range s.members {
		w.cpu[i] += must(processes.CPUTime(m.Pid()))(s.b)
	}
	idle, _ := must(harness.ReadTicks())(s.b).Since(before)
	w.idle, w.elapsed = append(w.idle, idle), w.elapsed+time.Since(from)
}

// writeQuietly writes on a schedule until ctx ends, and records the writes that begin after a time.
func (s *storm) writeQuietly(ctx context.Context, from time.Time, latencies *harness.Samples, write func(name string) error) {
	harness.AtRate(ctx, *quietRate, func(int, time.Time) {
		began := time.Now()
		if err := write(uniqueName()); err != nil {
			s.b.Error(err)
		}
		if began.After(from) {
			latencies.Add(time.Since(began))
		}
	})
}

// sendEvents offers events until ctx ends, and counts those that end after a time. It drops an event while all clients wait.
func (s *storm) sendEvents(ctx context.Context, from time.Time, events *harness.Tally) {
	inFlight := make(chan struct{}, stormClients)
	harness.AtRate(ctx, *stormRate, func(int, time.Time) {
		select {
		case inFlight <- struct{}{}:
			defer func() { <-inFlight }()
		default:
			return
		}
		if err := s.noisy.create(kubeEvents, kubeEvent(uniqueName())); err != nil {
			events.Fail(ctx, err)
		} else if time.Now().After(from) && ctx.Err() == nil {
			events.Add(harness.Counts{Operations: 1})
		}
	})
}

func uniqueName() string { return strings.ToLower(rand.Text()) }

func (s *storm) createConfigMap(name string) error {
	return s.quiet.create(kubeConfigMaps, configMap(name, "", "v"))
}

// createKey makes the transaction with which kube-apiserver creates an object.
func (s *storm) createKey(name string) error {
	key := "/registry/direct/" + name
	_, err := s.store.Txn(s.b.Context()).If(clientv3.Compare(clientv3.ModRevision(key), "=", 0)).Then(clientv3.OpPut(key, string(harness.Value(256)))).Commit()
	return err
}

func (s *apiServer) create(collection, object string) error {
	code, _, err := s.send(http.MethodPost, collection, object)
	if err == nil && code != http.StatusCreated {
		err = fmt.Errorf("POST %s: status %d", collection, code)
	}
	return err
}
