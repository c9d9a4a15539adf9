package inspect

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// server is a sampler with a manual clock.
type server struct {
	*Sampler
	now time.Time
}

func newServer() *server {
	now := time.Unix(1_000_000, 0)
	return &server{NewSampler(now), now}
}

func (s *server) do(kind Kind, key, address string, bytes int) {
	if ticket, ok := s.DrawCost(kind, Cost{Bytes: bytes}); ok {
		s.Record(ticket, Operation{Key: []byte(key), Address: address})
	}
}

func (s *server) tick() {
	s.now = s.now.Add(time.Second)
	s.Tick(s.now)
}

func top(r *adminpb.TopRequest, servers ...*server) *adminpb.TopResponse {
	var samples []*adminpb.ServerSample
	for _, s := range servers {
		samples = append(samples, &adminpb.ServerSample{Top: s.Top(r, s.now)})
	}
	return mergeTop(r, samples)
}

func within(t *testing.T, what string, got float32, want, tolerance float64) {
	t.Helper()
	if math.Abs(float64(got)-want) > tolerance*want {
		t.Errorf("%s: %g, want %g", what, got, want)
	}
}

func TestLightTrafficIsExactAndExpires(t *testing.T) {
	a, b := newServer(), newServer()
	for range 10 {
		for i := range 5 {
			a.do(Write, "/registry/pods/x", fmt.Sprint("10.0.0.1:", 4000+i), 100)
		}
		b.do(Read, "/registry/pods/y", "[::1]:5000", 10)
		b.do(Watch, "plain", "[::1]", 10)
		a.tick()
		b.tick()
	}
	r := &adminpb.TopRequest{Depth: 2, Limit: 10, WindowSeconds: 10}
	got := top(r, a, b)
	var lines []string
	for _, e := range slices.Concat(got.Prefixes, got.Keys, got.Clients) {
		x := e.Traffic
		lines = append(lines, fmt.Sprintf("%s%s %.1f %.1f %.1f %.0f", e.Key, e.Address, x.Reads, x.Writes, x.WatchEvents, x.WriteBytes))
	}
	want := []string{
		"/registry/pods/ 1.0 5.0 0.0 500", " 0.0 0.0 1.0 0",
		"/registry/pods/x 0.0 5.0 0.0 500", "/registry/pods/y 1.0 0.0 0.0 0", "plain 0.0 0.0 1.0 0",
		"10.0.0.1 0.0 5.0 0.0 500", "[::1] 1.0 0.0 1.0 0",
	}
	if !slices.Equal(lines, want) {
		t.Errorf("got %q\nwant %q", lines, want)
	}
	r.ByConnection, r.Order, r.Prefix = true, adminpb.TopRequest_ORDER_WRITES, []byte("/reg")
	if got := top(r, a, b); len(got.Clients) != 5 || len(got.Keys) != 1 || got.Total.WatchEvents != 0 {
		t.Errorf("writers by connection: %v", got)
	}
	for range 10 {
		a.tick()
	}
	if got := top(r, a); len(got.Keys) != 0 {
		t.Errorf("after the window: %v", got)
	}
}

// The tolerances are over six standard deviations.
func TestHeavyTrafficIsEstimated(t *testing.T) {
	s := newServer()
	for range 20 {
		for i := range 10_000 {
			key := "/hot/key"
			if i%2 == 0 {
				key = fmt.Sprint("/cold/", i)
			}
			s.do(Read, key, "a", 100)
		}
		s.do(Read, "/list/", "b", 10<<20)
		s.tick()
	}
	r := &adminpb.TopRequest{Depth: 1, Limit: 1, WindowSeconds: 20}
	if got := top(r, s).Keys[0]; string(got.Key) != "/hot/key" {
		t.Errorf("busiest key: %v", got)
	} else {
		within(t, "reads of the hot key", got.Traffic.Reads, 5000, 0.2)
	}
	r.Order = adminpb.TopRequest_ORDER_BYTES
	within(t, "bytes of the rare list", top(r, s).Clients[0].Traffic.ReadBytes, 10<<20, 0.001)
}

// fill runs a server for longer than its history. The last seconds have full samples, with so
// many keys of the greatest length, and names of some length.
func fill(busySeconds, keys, nameBytes int) *server {
	s, long := newServer(), strings.Repeat("x", MaxKeyBytes)
	name, samples := long[:nameBytes], min(maxSamples, maxTextBytes/(MaxKeyBytes+2*min(nameBytes, maxNameBytes)))
	for left := MaxHistorySeconds + 100; left > 0; left-- {
		for i := 0; left <= busySeconds && i < samples*int(kinds); i++ {
			s.Record(Ticket{kind: Kind(i % int(kinds)), measures: measures{operations: 1, weight: 1, priority: 1}}, Operation{Key: fmt.Append(nil, i%keys, long), Address: name, User: name})
		}
		s.tick()
	}
	return s
}

func TestHeatMap(t *testing.T) {
	a, b := newServer(), newServer()
	for second := range 30 {
		for i := range 200 {
			a.do(Read, fmt.Sprintf("/registry/events/%06d", second*200+i), "", 0)
		}
		if second >= 20 {
			a.do(Read, "/registry/leases/one", "", 0)
			b.do(Write, "/registry/leases/one", "", 7)
		}
		a.tick()
		b.tick()
	}
	r := &adminpb.HeatMapRequest{WindowSeconds: 60, MaxRows: 8}
	got := mergeHeat(r, []*adminpb.ServerSample{{Periods: a.Heat(r, a.now, a.now)}, {Periods: b.Heat(r, b.now, b.now)}}, a.now)
	if len(got.RowStarts) != 8 || string(got.RowStarts[7]) != "/registry/leases/" || len(got.Columns) != 6 {
		t.Fatalf("%d columns, rows %q", len(got.Columns), got.RowStarts)
	}
	for i, c := range got.Columns {
		var events float32
		for _, reads := range c.Reads[:7] {
			events += reads
		}
		leases := []float64{0, 0, 0, 0, 1, 0}[i]
		within(t, "reads of events", events, []float64{0, 0, 200, 200, 200, 0}[i], 0.01)
		within(t, "reads of leases", c.Reads[7], leases, 0.01)
		within(t, "bytes of leases", c.Bytes[7], 7*leases, 0.01)
	}
}

func TestHeatMapIncludesAServerWithAnotherClock(t *testing.T) {
	began := wallclock.At(time.Unix(1_000_000, 0), 0)
	s := &server{NewSampler(began), began}
	for range 10 {
		s.do(Write, "k", "", 0)
		s.tick()
		s.now = wallclock.At(s.now.Add(time.Hour), s.now.Sub(began))
	}
	r, caller := &adminpb.HeatMapRequest{WindowSeconds: 20, MaxRows: 1}, time.Unix(5000, 0)
	got := mergeHeat(r, []*adminpb.ServerSample{{Periods: s.Heat(r, s.now, caller)}}, caller)
	if len(got.RowStarts) != 1 {
		t.Fatalf("no traffic: %v", got)
	}
	within(t, "writes", got.Columns[0].Writes[0], 1, 0.01)
}

func TestSamplesAreBounded(t *testing.T) {
	s := fill(2, 4*maxPoints, 2*maxNameBytes)
	ticks, periods := s.snapshot()
	if len(ticks) != MaxWindowSeconds+1 || len(periods) != maxPeriods || len(periods[maxPeriods-1].points) > maxPoints {
		t.Fatalf("%d ticks, %d periods, %d points", len(ticks), len(periods), len(periods[len(periods)-1].points))
	}
	got := top(&adminpb.TopRequest{Limit: 1, WindowSeconds: 1}, s)
	if key := got.Keys[0]; len(key.Key) != MaxKeyBytes || !key.Truncated || len(got.Clients[0].User) != maxNameBytes {
		t.Fatalf("%v", got)
	}
}

// The tolerance is over six standard deviations.
func TestLongKeysAreSampledWithinTheirBytes(t *testing.T) {
	s, long := newServer(), strings.Repeat("x", MaxKeyBytes)
	for range 50 {
		for range maxSamples {
			s.do(Write, long, long, 0)
		}
		s.tick()
	}
	ticks, _ := s.snapshot()
	for _, tick := range ticks {
		if n := len(tick.kinds[Write].samples) * (MaxKeyBytes + maxNameBytes); n > maxTextBytes {
			t.Fatalf("a tick holds %d bytes of text", n)
		}
	}
	within(t, "writes", top(&adminpb.TopRequest{WindowSeconds: 50}, s).Total.Writes, maxSamples, 0.07)
}

// BenchmarkSampling is the cost per operation at 20,000 operations a second, ticks included.
func BenchmarkSampling(b *testing.B) {
	s, keys := newServer(), make([]string, 1<<16)
	for i := range keys {
		keys[i] = fmt.Sprintf("/registry/pods/namespace-%d/pod-%d", i%100, i)
	}
	for i := 0; b.Loop(); i++ {
		if s.do(Kind(i%int(kinds)), keys[i%len(keys)], "10.0.0.1:40000", 1000); i%20_000 == 0 {
			s.tick()
		}
	}
}

// BenchmarkSamplerMemory reports the heap of a sampler in the worst case.
func BenchmarkSamplerMemory(b *testing.B) {
	var before, after runtime.MemStats
	for b.Loop() {
		runtime.GC()
		runtime.ReadMemStats(&before)
		// No period merges its keys, and the allocator rounds each text of 258 bytes up to 288.
		s := fill(MaxHistorySeconds, maxPoints, 29)
		runtime.GC()
		runtime.ReadMemStats(&after)
		runtime.KeepAlive(s)
	}
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/(1<<20), "MiB")
}
