package engine

import (
	"io/fs"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/internal/capacity"
)

// MemoryLimit returns the least of the machine's memory and the limits of the process's cgroup and
// its ancestors, or math.MaxInt64 if none is known. root is the root of the file system.
func MemoryLimit(root fs.FS) int64 {
	limit := capacity.CgroupMemory(root)
	info, _ := fs.ReadFile(root, "proc/meminfo") // a missing file sets no limit
	for line := range strings.Lines(string(info)) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == "MemTotal:" {
			if kib, err := strconv.ParseInt(f[1], 10, 64); err == nil && kib > 0 && kib <= limit>>10 {
				limit = kib << 10
			}
		}
	}
	return limit
}
