package engine

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

func TestMergeLeavesOutWhatHasNoDeletions(t *testing.T) {
	table := func(from, to string, size, deletions uint64) (s pebble.SSTableInfo) {
		s.Smallest.UserKey, s.Largest.UserKey = []byte(from), []byte(to)
		s.Size = size
		s.Properties = &sstable.Properties{CommonProperties: sstable.CommonProperties{NumDeletions: deletions}}
		return s
	}
	levels := [][]pebble.SSTableInfo{
		{table("f", "h", 10, 3)},
		{table("a", "z", 10, 0)},
		{table("a", "c", pieceBytes, 0), table("d", "g", pieceBytes, 0), table("h", "k", pieceBytes/2, 0), table("l", "o", pieceBytes, 0), table("p", "z", 10, 0)},
	}
	got := pieces(levels, pieceBytes, bytes.Compare)
	want := []piece{{[]byte("d"), []byte("h")}, {[]byte("h"), []byte("p")}}
	if len(got) != len(want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	for i := range got {
		if !bytes.Equal(got[i].start, want[i].start) || !bytes.Equal(got[i].end, want[i].end) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := pieces(make([][]pebble.SSTableInfo, 7), pieceBytes, bytes.Compare); len(got) != 0 {
		t.Errorf("an empty engine is merged: %q", got)
	}
}

func TestPiecesCountSeparatedValuesOnEveryLevel(t *testing.T) {
	table := func(from, to string) (s pebble.SSTableInfo) {
		s.Smallest.UserKey, s.Largest.UserKey = []byte(from), []byte(to)
		s.Size = 10
		s.Properties = &sstable.Properties{CommonProperties: sstable.CommonProperties{NumDeletions: 1, RawValueSize: pieceBytes}}
		return s
	}
	levels := [][]pebble.SSTableInfo{
		{table("e", "f"), table("m", "n"), table("x", "y")},
		{table("a", "c"), table("d", "g")},
	}
	got := fmt.Sprintf("%q", pieces(levels, pieceBytes, bytes.Compare))
	if want := `[{"\x00" "d"} {"d" "m"} {"m" "x"} {"x" "\xff"}]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPlanningAMergeTakesFewComparisonsPerTable(t *testing.T) {
	const tables = 4096
	level := make([]pebble.SSTableInfo, tables)
	for i := range level {
		level[i].Smallest.UserKey = fmt.Appendf(nil, "%05da", i)
		level[i].Largest.UserKey = fmt.Appendf(nil, "%05dz", i)
		level[i].Size = pieceBytes
		level[i].Properties = &sstable.Properties{CommonProperties: sstable.CommonProperties{NumDeletions: uint64(i % 2)}}
	}
	comparisons := 0
	got := pieces([][]pebble.SSTableInfo{level}, pieceBytes, func(a, b []byte) int {
		comparisons++
		return bytes.Compare(a, b)
	})
	t.Logf("%d pieces after %d comparisons", len(got), comparisons)
	if len(got) != tables/2 || comparisons > 20*tables {
		t.Errorf("want %d pieces after at most %d", tables/2, 20*tables)
	}
}
