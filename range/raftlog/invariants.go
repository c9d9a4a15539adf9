package raftlog

import (
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"

	"github.com/hawser-kv/hawser/internal/invariants"
)

const (
	// summedRows is the number of a log's newest rows that entries are compared with.
	summedRows = 1024
	// verifiedLogBytes is how much of a long log is read to check its terms.
	verifiedLogBytes = 64 << 20
)

// rowSums has the checksums of rows as they were staged or loaded, by index. The engine cannot take
// its place, because a staged row may not be committed yet.
type rowSums map[uint64]uint32

func (s *rowSums) note(index uint64, row []byte) {
	if *s == nil {
		*s = rowSums{}
	}
	(*s)[index] = crc32.ChecksumIEEE(row)
	delete(*s, index-summedRows)
}

// verifyEntries checks that entries begin at lo and have no gap, and that each is what its row holds.
func (l *Log) verifyEntries(entries []*raftpb.Entry, lo, hi uint64) {
	if n := uint64(len(entries)); lo < hi && (n == 0 || n > hi-lo) {
		invariants.Failf("log: %d entries for [%d, %d) of %s", n, lo, hi, l)
	}
	for i, e := range entries {
		index := lo + uint64(i)
		if term, _ := l.Term(index); e.GetIndex() != index || e.GetTerm() != term {
			invariants.Failf("log: entry (%d,%d) stands for (%d,%d) of %s", e.GetIndex(), e.GetTerm(), index, term, l)
		}
		want, known := l.rowSums[index]
		if !known || index < l.tailFirst() {
			continue
		}
		row := make([]byte, entryRowSize(e))
		putEntry(row, durable.LogEntryKey(l.id, index), e)
		if crc32.ChecksumIEEE(row) != want {
			invariants.Failf("log: entry %d in memory differs from its row, in %s", index, l)
		}
	}
}

// verifyTerms compares the terms that were found by sampling with those of all rows. It ends at a
// row that cannot be read, which is reported when a follower needs it.
func (l *Log) verifyTerms() {
	read := 0
	_ = l.scan(l.trunc.index+1, l.last+1, func(index uint64, key, row []byte) error {
		read += len(row)
		if read > verifiedLogBytes {
			return errLongLog
		}
		e, err := decodeEntry(key, row, index)
		if term, _ := l.Term(index); err == nil && e.GetTerm() != term {
			invariants.Failf("log: sampling gives entry %d the term %d; its row has %d, in %s", index, term, e.GetTerm(), l)
		}
		return err
	})
}
