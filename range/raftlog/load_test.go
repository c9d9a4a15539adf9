package raftlog

import (
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// interrupted is an engine in which something happens after a number of reads.
type interrupted struct {
	pebble.Reader
	reads int
	by    func()
}

func (r *interrupted) Get(key []byte) ([]byte, io.Closer, error) {
	if r.reads--; r.reads == -1 {
		r.by()
	}
	return r.Reader.Get(key)
}

// A split begins a group on the worker of another, so between any two reads of a load.
func TestGroupThatBeginsWhileItIsLoadedIsNotCorrupt(t *testing.T) {
	for reads, begun := 0, true; begun; reads++ {
		db := openDB(t)
		begun = false
		_, err := LoadBlank(&interrupted{db, reads, func() { newGroup(t, db, testGroup, 1, 2, 3); begun = true }}, testGroup)
		if err != nil {
			t.Errorf("begun after %d reads: %v", reads, err)
		}
	}
}
