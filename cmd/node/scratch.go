package node

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/range/engine"
)

// scratchPlace is where a server keeps its scratch files. They use only space that the data does not need:
//
//	free disk space          below it
//	2 reserves               no response spills
//	1.25 reserves            no scratch file grows
//	1.125 reserves           scratch files are discarded
//	1 reserve                puts are rejected, if the scratch files are too small to make up for it
type scratchPlace struct {
	dir   string
	usage func() (vfs.DiskUsage, error)
	// besideData means that the files take their space from the engine's disk.
	besideData bool
	// hasMemory is nil unless dir is in memory.
	hasMemory func(bytes int64) bool
	files     scratch.Registry
}

// memberScratch returns a member's place: its data directory, unless that is in memory and a temporary
// directory is on a disk.
func memberScratch(fs vfs.FS, dataDir string, hasMemory func(bytes int64) bool) *scratchPlace {
	p := &scratchPlace{dir: datadir.ScratchSpace(fs, dataDir, nil).Dir, besideData: true}
	p.usage = func() (vfs.DiskUsage, error) {
		if usage, err := fs.GetDiskUsage(dataDir); err == nil && !engine.ReportsNoSize(usage) {
			return usage, nil
		}
		return vfs.Default.GetDiskUsage(p.dir) // The files are real even if the store is not.
	}
	if !isInMemory(p.dir) {
		return p
	}
	if onDisk := temporaryScratch(); onDisk != nil {
		return onDisk
	}
	p.hasMemory = hasMemory
	return p
}

// temporaryScratch returns a place in the system's temporary directories that is on a disk, or nil.
func temporaryScratch() *scratchPlace {
	dirs := []string{os.TempDir()}
	if os.Getenv("TMPDIR") == "" {
		dirs = append(dirs, "/var/tmp")
	}
	for _, dir := range dirs {
		if isInMemory(dir) {
			continue
		}
		if f, err := (scratch.Space{Dir: dir}).Create(); err == nil {
			_ = f.Close() // It is empty and has no name.
			return &scratchPlace{dir: dir, usage: func() (vfs.DiskUsage, error) { return vfs.Default.GetDiskUsage(dir) }}
		}
	}
	return nil
}

// leaving returns the space whose files leave so many reserves of the disk free.
func (p *scratchPlace) leaving(reserves float64) scratch.Space {
	return scratch.Space{Dir: p.dir, BesideServer: true, Registry: &p.files, HasMemory: p.hasMemory, Free: func() (uint64, error) {
		usage, err := p.usage()
		if err == nil && engine.ReportsNoSize(usage) {
			err = vfs.ErrUnsupported
		}
		kept := uint64(reserves * float64(diskspace.ReserveOf(usage.TotalBytes)))
		return usage.AvailBytes - min(kept, usage.AvailBytes), err
	}}
}

// forWork returns the space for snapshots, loads and sorts.
func (p *scratchPlace) forWork() scratch.Space { return p.leaving(1.25) }

// forResponses returns the space for large responses, or the zero value if p is nil or in memory. A response
// spills to save memory, which a file in memory does not do.
func (p *scratchPlace) forResponses(log *zap.Logger) scratch.Space {
	if p == nil || p.hasMemory != nil {
		log.Info("large responses other than lists in key order must fit in memory; set TMPDIR to a writable directory on a disk to lift that limit")
		return scratch.Space{}
	}
	return p.leaving(2)
}

// Start starts the task that discards files when their space is needed.
func (p *scratchPlace) Start(g *background.Group, log *zap.Logger) {
	p.leaving(1.125).StartGivingWay(g, func(bytes int64, cause error) {
		log.Warn("discarded a scratch file to free its space", zap.Int64("bytes", bytes), zap.Error(cause))
	})
}

// freeForData returns the disk space that a member's data can still take. It includes that of the scratch files,
// which give way.
func freeForData(c *Core) (uint64, error) {
	var held uint64
	if c.scratch.besideData {
		// This comes first, so that the space of a file that ends meanwhile is not missed.
		held = uint64(c.scratch.files.Bytes())
	}
	free, err := c.engine.FreeBytes()
	if err != nil {
		return free, err
	}
	return free + held, nil
}

// hasMemoryForFiles reports whether the process can spare so many bytes for files in memory. A server that shares
// its process cannot measure that, and allows a quarter of its limit.
func (n *process) hasMemoryForFiles(bytes int64) bool {
	if n.cfg.Memory == nil {
		return bytes <= n.memory.Total/4
	}
	return n.ceiling().HasRoomFor(bytes)
}
