package archive

import (
	"os"
	"time"
)

const (
	// syncBytesPerMillisecond is what is written between two syncs, per millisecond that one takes.
	syncBytesPerMillisecond = 256 << 10
	maxSyncBytes            = 8 << 20
)

// syncer keeps the unsynced part of a file small. A server on the same disk waits for that part in
// its next fsync, even if it is already in the disk's cache. On a disk with slow syncs the steps are
// larger, because small ones would limit the rate and save the server little.
type syncer struct {
	synced int64
	// fastest is the duration of the fastest sync, 0 before the first.
	fastest time.Duration
}

// grown takes the new size of the file.
func (s *syncer) grown(file *os.File, size int64) error {
	if size-s.synced < min(max(s.fastest.Milliseconds(), 1)*syncBytesPerMillisecond, maxSyncBytes) {
		return nil
	}
	start := time.Now()
	err := file.Sync()
	if took := time.Since(start); s.fastest == 0 || took < s.fastest {
		s.fastest = took
	}
	s.synced = size
	return err
}
