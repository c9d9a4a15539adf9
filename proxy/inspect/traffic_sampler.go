package inspect

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The code in traffic*.go keeps bounded samples of the requests of one server's clients, and summarizes
// the samples of many servers. It never sees a value, and it has no clock of its own.

// Kind is a kind of traffic.
type Kind uint8

// The kinds of traffic.
const (
	Read Kind = iota
	Write
	Watch
	// Lease is a call of the Lease service. It has no key.
	Lease
	// Failure is a call that has failed. In place of a key it has the result of FailureKey.
	Failure
	kinds
)

const (
	// MaxWindowSeconds is how many ticks of samples are kept.
	MaxWindowSeconds = 60
	// MaxKeyBytes and maxNameBytes truncate what a sample holds.
	MaxKeyBytes  = 200
	maxNameBytes = 64
	// maxSamples bounds the samples of each kind in one tick, and maxTextBytes their keys and names.
	maxSamples   = 256
	maxTextBytes = 48 << 10
)

// Operation is a read, a write, or an event sent to a watcher.
type Operation struct {
	Key []byte
	// IsRange is set if Key starts an interval.
	IsRange       bool
	Address, User string
}

type sample struct {
	// text is the key, the address and the user, in one allocation.
	text string
	measures
	keyBytes, userBytes uint8
	truncated, isRange  bool
}

func (s *sample) key() string { return s.text[:s.keyBytes] }

func (s *sample) client() (address, user string) {
	at := len(s.text) - int(s.userBytes)
	return s.text[s.keyBytes:at], s.text[at:]
}

// tickSamples are the operations of one kind and tick whose priority is at least threshold.
type tickSamples struct {
	samples   []sample
	threshold float32
	textBytes int
}

// thin doubles the threshold.
func (t *tickSamples) thin() {
	t.threshold = max(2*t.threshold, 2)
	t.samples = slices.DeleteFunc(t.samples, func(s sample) bool { return s.priority < t.threshold })
	t.textBytes = 0
	for _, s := range t.samples {
		t.textBytes += len(s.text)
	}
}

// count is how many operations a sample stands for.
func (t *tickSamples) count(s *sample) float64 { return float64(max(1, t.threshold/s.weight)) }

type tick struct {
	start time.Time
	kinds [kinds]tickSamples
	// calls are counts, not rates. They are nil in the current tick.
	calls *adminpb.Calls
}

// Sampler is a priority sample of each tick's operations. An operation draws a priority, which is
// its weight divided by a uniform random number. Whenever a tick's sample is full, the priority
// that it takes to stay doubles. So light traffic is counted exactly, and heavy traffic costs one
// random number per operation. A Sampler is safe for concurrent use.
type Sampler struct {
	// Calls counts the calls of the current tick.
	Calls callCounter

	began time.Time
	// thresholds repeats those of the current tick, as float32 bits.
	thresholds [kinds]atomic.Uint32

	mu struct {
		sync.Mutex
		// ticks are the oldest first. All but the last are immutable.
		ticks []*tick
		// periods are the finished ones of the heat map, the oldest first, and immutable.
		periods []*period
	}
}

// NewSampler returns a Sampler whose first tick starts now.
func NewSampler(now time.Time) *Sampler {
	s := &Sampler{began: now}
	s.mu.ticks = []*tick{{start: now}}
	return s
}

// Ticket admits an operation to the sample.
type Ticket struct {
	kind Kind
	measures
}

// DrawCost decides whether an operation is sampled. If so, the caller passes the ticket to Record.
func (s *Sampler) DrawCost(kind Kind, cost Cost) (_ Ticket, sampled bool) {
	t := Ticket{kind, cost.measures(kind)}
	t.priority = t.weight / float32(1-rand.Float64())
	return t, t.priority >= math.Float32frombits(s.thresholds[kind].Load())
}

// Record adds an operation to the sample. It copies what it keeps.
func (s *Sampler) Record(t Ticket, op Operation) {
	key, user := op.Key[:min(len(op.Key), MaxKeyBytes)], shortName(op.User)
	text := make([]byte, 0, MaxKeyBytes+2*maxNameBytes) // on the stack
	text = append(append(append(text, key...), shortName(op.Address)...), user...)
	x := sample{
		text: string(text), keyBytes: uint8(len(key)), userBytes: uint8(len(user)),
		truncated: len(op.Key) > MaxKeyBytes, isRange: op.IsRange, measures: t.measures,
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	current := &s.mu.ticks[len(s.mu.ticks)-1].kinds[t.kind]
	for len(current.samples) == maxSamples || current.textBytes+len(x.text) > maxTextBytes {
		current.thin()
		s.thresholds[t.kind].Store(math.Float32bits(current.threshold))
	}
	if x.priority >= current.threshold {
		current.samples, current.textBytes = append(current.samples, x), current.textBytes+len(x.text)
	}
}

func shortName(name string) string {
	return strings.ToValidUTF8(name[:min(len(name), maxNameBytes)], "?")
}

// Tick starts the next tick. One goroutine calls it, about every second.
func (s *Sampler) Tick(now time.Time) {
	now = s.steady(now)
	s.mu.Lock()
	ended := s.mu.ticks
	ended[len(ended)-1].calls = s.Calls.Take()
	s.mu.ticks = append(slices.Clone(ended[max(len(ended)-MaxWindowSeconds, 0):]), &tick{start: now})
	for i := range s.thresholds {
		s.thresholds[i].Store(0)
	}
	s.mu.Unlock()
	if periodOf(ended[len(ended)-1].start) == periodOf(now) {
		return
	}
	p := lastPeriod(ended, now)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.periods = append(slices.Clone(s.mu.periods[max(len(s.mu.periods)+1-maxPeriods, 0):]), p)
}

// snapshot returns the ticks and periods so far, which the caller must not change.
func (s *Sampler) snapshot() ([]*tick, []*period) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ticks := slices.Clone(s.mu.ticks)
	current := *ticks[len(ticks)-1]
	for i := range current.kinds {
		current.kinds[i].samples = slices.Clone(current.kinds[i].samples)
	}
	current.calls = s.Calls.Peek()
	ticks[len(ticks)-1] = &current
	return ticks, s.mu.periods
}

// eachSample visits the samples of consecutive ticks that end now. rate is how many operations
// per second a sample stands for.
func eachSample(ticks []*tick, now time.Time, visit func(kind Kind, s *sample, rate float64)) {
	seconds := secondsOf(ticks, now)
	for _, t := range ticks {
		for kind := range kinds {
			of := &t.kinds[kind]
			for i := range of.samples {
				visit(kind, &of.samples[i], of.count(&of.samples[i])/seconds)
			}
		}
	}
}

// secondsOf returns the length of consecutive ticks that end now, but at least one second.
func secondsOf(ticks []*tick, now time.Time) float64 {
	return max(now.Sub(ticks[0].start).Seconds(), 1)
}

// callRates returns the calls per second of consecutive ticks that end now.
func callRates(ticks []*tick, now time.Time) *adminpb.Calls {
	rates, scale := &adminpb.Calls{}, float32(1/secondsOf(ticks, now))
	for _, t := range ticks {
		addCallStats(rates, t.calls, scale)
	}
	return rates
}
