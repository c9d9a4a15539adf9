package processes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is what a member's process has used since it started.
type Usage struct {
	// CPU is user and system time, in steps of 10 ms.
	CPU time.Duration
	// PeakBytes is its largest resident memory. WrittenBytes is what it had written to disk.
	PeakBytes, WrittenBytes int64
	// ResidentBytes is its resident memory now. AnonymousBytes is that without mapped files.
	ResidentBytes, AnonymousBytes int64
	// ReadBytes is what it has read from disk, past the page cache.
	ReadBytes int64
}

// Usage reads the figures of a running member from /proc.
func (m *Member) Usage() (Usage, error) {
	pid := m.Pid()
	var errs []error
	// field returns the nth word after the last occurrence of a marker in a file.
	field := func(file, marker string, n int) int64 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
		var words []string
		if at := strings.LastIndex(string(text), marker); at >= 0 {
			words = strings.Fields(string(text[at+len(marker):]))
		}
		if len(words) <= n {
			errs = append(errs, errors.Join(err, fmt.Errorf("no %q in /proc/%d/%s", marker, pid, file)))
			return 0
		}
		value, err := strconv.ParseInt(words[n], 10, 64)
		errs = append(errs, err)
		return value
	}
	const utime, stime, tick = 11, 12, 10 * time.Millisecond
	u := Usage{
		CPU:       time.Duration(field("stat", ")", utime)+field("stat", ")", stime)) * tick,
		PeakBytes: field("status", "\nVmHWM:", 0) << 10, WrittenBytes: field("io", "\nwrite_bytes:", 0),
		ResidentBytes: field("status", "\nVmRSS:", 0) << 10, AnonymousBytes: field("status", "\nRssAnon:", 0) << 10,
		ReadBytes: field("io", "\nread_bytes:", 0),
	}
	return u, errors.Join(errs...)
}

// CPUTime reads the CPU clock of a process, as clock_getcpuclockid(3) names it. It is finer than Usage.CPU.
func CPUTime(pid int) (time.Duration, error) {
	const schedulerClock = 2
	var used unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)
	return time.Duration(used.Nano()), err
}

// ResetPeak makes Usage.PeakBytes count from now.
func (m *Member) ResetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.Pid()), []byte("5"), 0)
}

// DiskBytes returns the size of the files in the member's data directory. Files that vanish
// meanwhile are not counted.
func (m *Member) DiskBytes() (total int64) {
	_ = filepath.WalkDir(m.dataDir(), func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			if info, err := entry.Info(); err == nil {
				total += info.Size()
			}
		}
		return nil
	})
	return total
}
