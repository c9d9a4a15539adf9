package engine

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/durable"
)

func TestTruncatedRaftLogIsNotInUse(t *testing.T) {
	const entries, entryBytes = 64, 64 << 10
	for _, version := range []uint32{1, 2} {
		s := newBlobStore(t, version)
		// The estimate is coarser for an SSTable in which an LSM compaction has mixed the log with other rows.
		s.close()
		s.manualCompactions = true
		s.must(s.open(version))
		s.fill(500)
		s.must(s.Defragment(t.Context()))
		size, counted := s.Size(), s.Uncompressed()
		unchanged := func(when string) {
			s.eventually("the Raft log counts "+when, func() bool {
				near := func(got, want int64) bool { return max(got-want, want-got) < entries*entryBytes/20 }
				return near(s.Size().InUse, size.InUse) && near(s.Uncompressed().InUse, counted.InUse)
			})
		}

		random, entry := rand.NewChaCha8([32]byte{}), make([]byte, entryBytes)
		for i := range uint64(entries) {
			_, _ = random.Read(entry) // never fails
			s.must(s.DB.Set(durable.LogEntryKey(i%2, i), entry, pebble.NoSync))
		}
		s.must(s.Flush(t.Context()))
		for i := range uint64(entries) {
			s.must(s.DB.Delete(durable.LogEntryKey(i%2, i), pebble.NoSync))
		}
		unchanged("while its deletions are in the memtable")

		s.must(s.CompactRaftLogs(t.Context()))
		unchanged("after its compaction")
		s.eventually("the log's files remain", func() bool {
			return sum(fileSizes(t, s.fs, ".sst"))+sum(fileSizes(t, s.fs, ".blob")) < size.InUse+entryBytes
		})
		s.verify()
	}
}

func TestRaftLogsAreCompactedAfterALargeTruncation(t *testing.T) {
	r := NewReclaimer(0, diskspace.Reserve)
	for i, step := range []struct {
		retainedMiB int64
		want        bool
	}{{1, false}, {20, false}, {1, false}, {300, false}, {200, false}, {100, true}, {100, false}, {0, true}, {0, false}} {
		if got := r.WantsRaftLogCompaction(step.retainedMiB << 20); got != step.want {
			t.Errorf("step %d, %d MiB retained: %t", i, step.retainedMiB, got)
		}
	}
}
