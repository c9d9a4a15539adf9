// Command slowdisk is a Hawser server whose file system writes at a limited rate. It takes the
// server's flags and --disk-bytes, and runs until it is killed.
package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func main() { harness.Main("slowdisk", run) }

func run(ctx context.Context, args []string) error {
	flags := pflag.NewFlagSet("slowdisk", pflag.ContinueOnError)
	source := config.NewSource(flags)
	rate := flags.Int("disk-bytes", 0, "bytes per second that the disk writes")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *rate < 1 {
		return errors.New("--disk-bytes must be above zero")
	}
	c, _, err := source.Load(os.Environ())
	if err != nil {
		return err
	}
	log, syncLog, err := c.NewLogger()
	if err != nil {
		return err
	}
	defer syncLog()
	n, err := node.Start(ctx, node.Config{Config: c, Logger: log, FS: &disk{FS: vfs.Default, perByte: float64(time.Second) / float64(*rate)}})
	if err != nil {
		return err
	}
	select {
	case err := <-n.Err():
		return err
	case <-ctx.Done():
		return n.Close(context.Background())
	}
}

const (
	// blockBytes is the most that one writer transfers in a turn.
	blockBytes = 64 << 10
	// credit is the idle time that a disk may make up for, because sleepers wake late.
	credit = 5 * time.Millisecond
)

// disk serves the blocks of all its files in turn.
type disk struct {
	vfs.FS
	perByte float64

	mu   sync.Mutex
	free time.Time
}

func (d *disk) transfer(data []byte) {
	for block := range slices.Chunk(data, blockBytes) {
		d.mu.Lock()
		if earliest := time.Now().Add(-credit); d.free.Before(earliest) {
			d.free = earliest
		}
		d.free = d.free.Add(time.Duration(d.perByte * float64(len(block))))
		done := d.free
		d.mu.Unlock()
		_ = harness.Pause(context.Background(), time.Until(done)) // nothing ends it
	}
}

func (d *disk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return file{f, d}, nil
}

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.wrap(d.FS.Create(name, category))
}

func (d *disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.wrap(d.FS.OpenReadWrite(name, category, opts...))
}

func (d *disk) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.wrap(d.FS.ReuseForWrite(oldname, newname, category))
}

type file struct {
	vfs.File
	disk *disk
}

func (f file) Write(p []byte) (int, error) {
	f.disk.transfer(p)
	return f.File.Write(p)
}

func (f file) WriteAt(p []byte, offset int64) (int, error) {
	f.disk.transfer(p)
	return f.File.WriteAt(p, offset)
}
