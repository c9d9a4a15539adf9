package inspect

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file counts the latency and the errors of a server's calls, in histograms that can
// be added up over time and over servers. It has no clock of its own.

// Bucket i ends at unit times 2^((i+1)/bucketsPerDoubling), and the last one, from about two minutes,
// never does. Servers of different releases exchange histograms, so the bounds must not change.
const (
	unit               = 16 * time.Microsecond
	bucketsPerDoubling = 4
	buckets            = 23 * bucketsPerDoubling
)

// callCounter counts calls. Its zero value is ready, and it is safe for concurrent use.
type callCounter struct{ reads, writes, others counts }

type counts struct {
	latencies [buckets]atomic.Uint32
	errors    [codes.Unauthenticated + 1]atomic.Uint32
}

// Count takes a read or a write that has ended. A successful one costs one atomic addition.
func (c *callCounter) Count(read bool, took time.Duration, code codes.Code) {
	of := &c.writes
	if read {
		of = &c.reads
	}
	bucket := int(bucketsPerDoubling * math.Log2(max(float64(took)/float64(unit), 1)))
	of.latencies[min(bucket, buckets-1)].Add(1)
	of.countError(code)
}

// CountOther takes the error of a call that is neither a read nor a write.
func (c *callCounter) CountOther(code codes.Code) { c.others.countError(code) }

func (c *counts) countError(code codes.Code) {
	if int(code) >= len(c.errors) {
		code = codes.Unknown
	}
	if code != codes.OK {
		c.errors[code].Add(1)
	}
}

// Peek returns the counts since the last Take, for addCallStats. They are numbers of calls, not rates.
func (c *callCounter) Peek() *adminpb.Calls { return c.read((*atomic.Uint32).Load) }

// Take is Peek, and starts again from zero.
func (c *callCounter) Take() *adminpb.Calls {
	return c.read(func(n *atomic.Uint32) uint32 { return n.Swap(0) })
}

func (c *callCounter) read(value func(*atomic.Uint32) uint32) *adminpb.Calls {
	return &adminpb.Calls{Reads: c.reads.read(value), Writes: c.writes.read(value), Others: c.others.read(value)}
}

// read returns nil if nothing was counted.
func (c *counts) read(value func(*atomic.Uint32) uint32) *adminpb.CallStats {
	s := &adminpb.CallStats{}
	for i := range c.latencies {
		if n := value(&c.latencies[i]); n > 0 {
			s.Histogram = append(extend(s.Histogram, i), float32(n))
		}
	}
	for code := range c.errors {
		if n := value(&c.errors[code]); n > 0 {
			addErrors(s, codes.Code(code).String(), float32(n))
		}
	}
	if s.Histogram == nil && s.Errors == nil {
		return nil
	}
	return s
}

func extend(histogram []float32, length int) []float32 {
	return append(histogram, make([]float32, max(length-len(histogram), 0))...)
}

func addErrors(s *adminpb.CallStats, code string, n float32) {
	if s.Errors == nil {
		s.Errors = map[string]float32{}
	}
	s.Errors[code] += n
}

// addCallStats adds the histograms and errors of from, times scale, to those of sum. from may be nil.
func addCallStats(sum, from *adminpb.Calls, scale float32) {
	sum.Reads = add(sum.Reads, from.GetReads(), scale)
	sum.Writes = add(sum.Writes, from.GetWrites(), scale)
	sum.Others = add(sum.Others, from.GetOthers(), scale)
}

func add(sum, from *adminpb.CallStats, scale float32) *adminpb.CallStats {
	if from == nil {
		return sum
	}
	sum = cmp.Or(sum, &adminpb.CallStats{})
	sum.Histogram = extend(sum.Histogram, len(from.Histogram))
	for i, n := range from.Histogram {
		sum.Histogram[i] += n * scale
	}
	for code, n := range from.Errors {
		addErrors(sum, code, n*scale)
	}
	return sum
}

// callSummary returns calls with their rates and percentiles in place of their histograms.
func callSummary(calls *adminpb.Calls) *adminpb.Calls {
	return &adminpb.Calls{Reads: summary(calls.GetReads()), Writes: summary(calls.GetWrites()), Others: calls.GetOthers()}
}

func summary(s *adminpb.CallStats) *adminpb.CallStats {
	var total float64
	for _, n := range s.GetHistogram() {
		total += float64(n)
	}
	if total == 0 {
		return nil
	}
	return &adminpb.CallStats{
		PerSecond: float32(total), Errors: s.Errors, P50Ms: msAtRank(s.Histogram, 0.5*total), P99Ms: msAtRank(s.Histogram, 0.99*total),
	}
}

// msAtRank returns the latency below which so many calls lie. It interpolates within their bucket.
func msAtRank(histogram []float32, rank float64) float32 {
	position := float64(len(histogram))
	for i, n := range histogram {
		if rank < float64(n) {
			position = float64(i) + rank/float64(n)
			break
		}
		rank -= float64(n)
	}
	return float32(unit.Seconds() * 1000 * math.Exp2(position/bucketsPerDoubling))
}
