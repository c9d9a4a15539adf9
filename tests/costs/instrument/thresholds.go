package main

import (
	"path"
	"regexp"
)

// threshold is a number that follows a pattern somewhere in a package, and its value in the audit.
type threshold struct{ pkg, pattern, small string }

// thresholds are those that no configuration reaches. With these values, a store of a few thousand keys
// is larger than the buffers, the batches, and what is small enough to be read whole.
var thresholds = []threshold{
	{"mvcc", `blockSizeBytes +=`, "1 << 10"},
	{"mvcc", `flushBlockSizeBytes +=`, "1 << 10"},
	{"mvcc", `fullSortRows +=`, "100"},
	{"mvcc", `maxWindowKeys +=`, "64"},
	{"mvcc", `halfRows, halfBytes =`, "256"},
	{"mvcc", `minRevokedSpan +=`, "32"},
	{"mvcc", `MaxCompactionHashBytes +=`, "1 << 10"},
	{"internal/scratch", `DefaultSortBytes +=`, "256 << 10"},
	{"range/snapshot", `maxSortBytes +=`, "256 << 10"},
	{"range/remote", `maxChunkBytes +=`, "16 << 10"},
	{"range/stats", `cfg.BucketBytes,`, "8 << 10"},
	{"range/stats", `maxWindowBytes +=`, "32 << 10"},
	{"range/stats", `maxSkips +=`, "200"},
}

// shrink applies the thresholds that a file has, and returns the others.
func shrink(name string, source []byte, all []threshold) (_ []byte, others []threshold) {
	for _, t := range all {
		if t.pkg == path.Dir(name) {
			number := regexp.MustCompile(`\b(` + t.pattern + `) [0-9_]+( ?<< ?[0-9]+)?`)
			if number.Match(source) {
				source = number.ReplaceAll(source, []byte("$1 "+t.small))
				continue
			}
		}
		others = append(others, t)
	}
	return source, others
}
