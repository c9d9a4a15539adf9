package node

import (
	"os"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/space"
)

// responseScratch returns a place for large responses that stays well clear of the free space at which
// a node rejects puts.
func responseScratch(s scratch.Space) scratch.Space {
	s.Free = nil // The files are real even if the store is in memory.
	s.Reserve = 2 * space.Reserve
	s.BesideServer = true
	return s
}

// proxyScratch returns a standalone proxy's place for large responses, or the zero value. It passes over a
// file system in memory, whose files would count against a container's limit.
func proxyScratch(log *zap.Logger) scratch.Space {
	dirs := []string{os.TempDir()}
	if os.Getenv("TMPDIR") == "" {
		dirs = append(dirs, "/var/tmp")
	}
	for _, dir := range dirs {
		s := scratch.Space{Dir: dir}
		if isInMemory(dir) {
			continue
		}
		if f, err := s.Create(); err == nil {
			_ = f.Close() // It is empty and has no name.
			return responseScratch(s)
		}
	}
	log.Info("large responses must fit in memory; set TMPDIR to a writable directory on a disk to lift that limit")
	return scratch.Space{}
}
