package load

import (
	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/mvcc"
)

// A sample is taken once in samplePeriod bytes. It is larger than the engine's blocks, and so compresses at least as well.
const sampleBytes, samplePeriod = 32 << 10, 1 << 20

// sizeEstimate finds out how much disk space some versions take at least. The zero value has seen none.
type sizeEstimate struct {
	bytes int64
	// samples counts the finished ones, and sampledBytes is their compressed size.
	samples, sampledBytes int64
	sample, compressed    []byte
}

func (e *sizeEstimate) add(v *mvcc.Version) {
	e.bytes += int64(len(v.Key) + len(v.Value))
	if e.bytes < e.samples*samplePeriod {
		return
	}
	for _, part := range [...][]byte{v.Key, v.Value} {
		e.sample = append(e.sample, part[:min(len(part), sampleBytes-len(e.sample))]...)
	}
	if len(e.sample) == sampleBytes {
		e.compressed = snappy.Encode(e.compressed[:cap(e.compressed)], e.sample)
		e.samples++
		e.sampledBytes += int64(len(e.compressed))
		e.sample = e.sample[:0]
	}
}

// compressedBytes returns the estimate, which is 0 for less than a sample.
func (e *sizeEstimate) compressedBytes() int64 {
	return int64(float64(e.bytes) * float64(e.sampledBytes) / float64(max(e.samples, 1)*sampleBytes))
}
