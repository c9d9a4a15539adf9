// Package scatter chooses the boundaries that divide a prefix into equal parts: by the data that it has, or by
// the keys that it will have. It reads no data itself, and splits nothing.
package scatter

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MaxParts bounds the ranges that one request makes of a prefix.
const MaxParts = 1024

// Parts returns the fewest equal ranges of a prefix whose replicas are the same number on each node that may hold
// them. rules ascend by prefix.
func Parts(rules []*adminpb.RuleStatus, prefix []byte) int {
	for _, r := range slices.Backward(rules) {
		if nodes, replicas := int(r.Nodes), int(r.Rule.GetReplicas()); bytes.HasPrefix(prefix, r.Rule.GetPrefix()) {
			parts := 1
			for nodes > replicas && parts*replicas%nodes != 0 {
				parts++
			}
			return parts
		}
	}
	return 1
}

// Apportion returns into how many parts to cut each of some ranges, so that there are total parts and the
// largest is as small as possible. Each range is at least one part.
func Apportion(sizes []int64, total int) []int {
	parts := slices.Repeat([]int{1}, len(sizes))
	for range total - len(sizes) {
		parts[largestPart(sizes, parts)]++
	}
	return parts
}

// largestPart returns the range whose parts are the largest.
func largestPart(sizes []int64, parts []int) (largest int) {
	for i := range sizes {
		if sizes[i]*int64(parts[largest]) > sizes[largest]*int64(parts[i]) {
			largest = i
		}
	}
	return largest
}

// EvenTotal returns a small multiple of parts into which some ranges can be cut about equally. It is above
// parts if their boundaries are in the way: two halves make three equal shares only as six parts.
func EvenTotal(sizes []int64, parts int) int {
	const maxMultiple, tolerance = 4, 1.25
	var sum int64
	for _, size := range sizes {
		sum += size
	}
	for total := parts; total <= min(maxMultiple*parts, MaxParts); total += parts {
		cuts := Apportion(sizes, total)
		if i := largestPart(sizes, cuts); float64(sizes[i])/float64(cuts[i]) <= tolerance*float64(sum)/float64(total) {
			return total
		}
	}
	return parts
}

// HalveFunc returns the key that halves a span by size, or nil if the span has fewer than two keys.
type HalveFunc func(rangepb.Span) ([]byte, error)

// BySize returns the ascending boundaries that cut a span into equal parts. They are fewer if it has too few keys.
func BySize(span rangepb.Span, parts int, halve HalveFunc) ([][]byte, error) {
	b := bisection{halve: halve, tolerance: 1 / float64(32*parts)}
	var shares []float64
	for i := 1; i < parts; i++ {
		shares = append(shares, float64(i)/float64(parts))
	}
	err := b.find(span, 0, 1, shares)
	slices.SortFunc(b.found, bytes.Compare)
	return slices.DeleteFunc(slices.CompactFunc(b.found, bytes.Equal), func(key []byte) bool { return bytes.Equal(key, span.Start) }), err
}

// bisection finds the keys that have given shares of a span's size on their left.
type bisection struct {
	halve HalveFunc
	// tolerance is how far from its share a key may be.
	tolerance float64
	found     [][]byte
}

// find looks for some shares in a span, which reaches from the share low to the share high.
func (b *bisection) find(span rangepb.Span, low, high float64, shares []float64) error {
	if len(shares) == 0 {
		return nil
	}
	half, err := b.halve(span)
	if err != nil || half == nil {
		b.found = append(b.found, span.Start)
		return err
	}
	middle := (low + high) / 2
	left, _ := slices.BinarySearch(shares, middle-b.tolerance)
	right, _ := slices.BinarySearch(shares, middle+b.tolerance)
	if left < right {
		b.found = append(b.found, half)
	}
	if err := b.find(rangepb.Span{Start: span.Start, End: half}, low, middle, shares[:left]); err != nil {
		return err
	}
	return b.find(rangepb.Span{Start: half, End: span.End}, middle, high, shares[right:])
}
