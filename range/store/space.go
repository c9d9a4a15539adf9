package store

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
)

// LowSpace says whether the disk has less room than the reserve. Members then refuse,
// with ErrNoSpace, writes that add data; deletes, compactions and what is under way go
// on, so that the engine itself does not run out of room. It ends when there is a
// quarter more room than the reserve. Safe for concurrent use.
func (s *Store) LowSpace() bool { return s.low.Load() }

// FreeBytes returns the free disk space as of the last PollSpace. Safe for concurrent use.
func (s *Store) FreeBytes() uint64 { return s.free.Load() }

// Disk returns the free space as of the last PollSpace, and the reserve. FreeKnown matters only while Free is 0,
// and a disk that was read as full is low. Safe for concurrent use.
func (s *Store) Disk() diskspace.Usage {
	return diskspace.Usage{Free: s.FreeBytes(), FreeKnown: s.LowSpace(), Reserve: s.cfg.Reserve()}
}

// PollSpace looks how much room there is. Start does it in every tick with a write, and in some others.
func (s *Store) PollSpace() error {
	free, err := s.cfg.FreeBytes()
	if err != nil {
		return fmt.Errorf("store: free space: %w", err)
	}
	s.free.Store(free)
	enough, was := s.cfg.Reserve(), s.low.Load()
	if was {
		enough = diskspace.IsClear(enough)
	}
	if low := free < enough; low != was {
		s.low.Store(low)
		message := "disk space recovered"
		if low {
			message = "low disk space; rejecting writes that add data"
		}
		s.cfg.Logger.Warn(message, zap.Bool("low", low), zap.Uint64("free-bytes", free),
			zap.Uint64("reserve-bytes", s.cfg.Reserve()))
	}
	return nil
}
