package replica

import (
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestOnlyCompressedPutsOfTheSameTermAreNotDecoded(t *testing.T) {
	put := func(bytes int) mvcc.Effect {
		return mvcc.Effect{Key: []byte("a"), Value: make([]byte, bytes), Version: 1}
	}
	const term = 3
	p := newProposals(term, 1<<20)
	for revision, effects := range [][]mvcc.Effect{
		1: {put(mvcc.MinCompressedBytes)},
		2: {put(mvcc.MinCompressedBytes - 1)},
		3: {put(mvcc.MinCompressedBytes), {Key: []byte("b"), Sub: 1, Tombstone: true}},
		5: {put(2 * mvcc.MinCompressedBytes)},
	} {
		mvcc.Compress(effects)
		p.overlay.Add(int64(revision), effects)
	}
	for revision, wantBytes := range []int{1: mvcc.MinCompressedBytes, 5: 2 * mvcc.MinCompressedBytes, 6: 0} {
		gotBytes := 0
		for _, e := range p.compressedPuts(term, int64(revision)) {
			gotBytes += len(e.Value)
		}
		if gotBytes != wantBytes {
			t.Errorf("revision %d: values of %d bytes, want %d", revision, gotBytes, wantBytes)
		}
		if got := p.compressedPuts(term-1, int64(revision)); got != nil {
			t.Errorf("revision %d of an earlier term: %v", revision, got)
		}
	}
}
