package harness

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Ticks are the CPU seconds of the whole machine, by their use.
type Ticks struct{ all, idle, stolen float64 }

// ReadTicks returns the ticks since the machine started.
func ReadTicks() (Ticks, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return Ticks{}, err
	}
	stat, err := proc.Stat()
	t := stat.CPUTotal
	return Ticks{t.User + t.Nice + t.System + t.Idle + t.Iowait + t.IRQ + t.SoftIRQ + t.Steal, t.Idle + t.Iowait, t.Steal}, err
}

// Since returns the parts of the CPU that were idle, and that the host of a virtual machine took, since an earlier reading.
func (t Ticks) Since(before Ticks) (idle, stolen float64) {
	all := t.all - before.all
	if all == 0 {
		return 0, 0
	}
	return (t.idle - before.idle) / all, (t.stolen - before.stolen) / all
}

// Machine describes where the figures were measured.
type Machine struct {
	CPU, Kernel, FileSystem, Go string `json:",omitempty"`
	Cores                       int
	MemoryGiB                   float64
	// SyncMillis is the median time of one 4 KiB write with fdatasync.
	SyncMillis float64 `json:",omitempty"`
	// Load is the load average at the start: other work on the machine.
	Load string `json:",omitempty"`
}

// fileSystems names those that are likely; from linux/magic.h.
var fileSystems = map[int64]string{
	0xef53: "ext4", 0x58465342: "xfs", 0x9123683e: "btrfs", 0x794c7630: "overlay", 0x2fc12fc1: "zfs",
	0x01021994: "tmpfs", 0x858458f6: "ramfs",
}

// DescribeMachine makes dir, and refuses one that is in memory, where a sync costs nothing.
func DescribeMachine(dir string) (Machine, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Machine{}, err
	}
	m := Machine{Go: runtime.Version(), Cores: runtime.NumCPU()}
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return Machine{}, fmt.Errorf("file system of %s: %w", dir, err)
	}
	m.FileSystem = fileSystems[int64(fs.Type)]
	switch m.FileSystem {
	case "tmpfs", "ramfs":
		return Machine{}, fmt.Errorf("%s is on a %s: a disk is measured here", dir, m.FileSystem)
	case "":
		m.FileSystem = fmt.Sprintf("%#x", fs.Type)
	}
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				m.CPU = strings.TrimSpace(value)
				break
			}
		}
	}
	if info, err := os.ReadFile("/proc/meminfo"); err == nil {
		var kib int64
		if _, err := fmt.Sscanf(string(info), "MemTotal: %d", &kib); err == nil {
			m.MemoryGiB = float64(kib) / (1 << 20)
		}
	}
	if v, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(v))
	}
	if v, err := os.ReadFile("/proc/loadavg"); err == nil {
		m.Load = strings.Join(strings.Fields(string(v))[:3], " ")
	}
	d, err := syncTime(dir)
	if err != nil {
		return Machine{}, err
	}
	m.SyncMillis = float64(d) / float64(time.Millisecond)
	return m, nil
}

// syncTime returns the median time of a small synced append in dir.
func syncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, "sync")
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	block := make([]byte, 4<<10)
	var times []time.Duration
	for range 200 {
		start := time.Now()
		if _, err := f.Write(block); err != nil {
			return 0, err
		}
		if err := syscall.Fdatasync(int(f.Fd())); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start))
	}
	return Sorted(times).Percentile(0.5), nil
}
