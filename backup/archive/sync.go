package archive

import "time"

const (
	// syncBytesPerMillisecond is what is written between two syncs, per millisecond that one takes.
	syncBytesPerMillisecond = 256 << 10
	maxSyncBytes            = 8 << 20
)

// syncIfDue keeps the unsynced part of a file small. A server on the same disk waits for that part in
// its next fsync, even if it is already in the disk's cache. On a disk with slow syncs the steps are
// larger, because small ones would limit the rate and save the server little.
func (p *partialFile) syncIfDue() error {
	if p.unsynced < min(max(p.fastest.Milliseconds(), 1)*syncBytesPerMillisecond, maxSyncBytes) {
		return nil
	}
	start := time.Now()
	err := p.file.Sync()
	if took := time.Since(start); p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
	p.unsynced = 0
	return err
}
