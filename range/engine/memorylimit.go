package engine

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// MemoryLimit returns the least of the machine's memory and the limits of the process's cgroup and
// its ancestors, or math.MaxInt64 if none is known. root is the root of the file system.
func MemoryLimit(root fs.FS) int64 {
	read := func(name string) string {
		content, _ := fs.ReadFile(root, name) // a missing file sets no limit
		return string(content)
	}
	limit := int64(math.MaxInt64)
	lower := func(number string, unit int64) {
		if n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64); err == nil && n > 0 && n <= limit/unit {
			limit = n * unit
		}
	}
	for line := range strings.Lines(read("proc/meminfo")) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == "MemTotal:" {
			lower(f[1], 1<<10)
		}
	}
	for line := range strings.Lines(read("proc/self/cgroup")) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		var mount string
		var files []string
		switch {
		case len(f) < 3:
			continue
		case f[1] == "":
			mount, files = "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		// A container may see its own group at the mount point, under whatever path.
		for group := path.Clean("/" + f[2]); ; group = path.Dir(group) {
			for _, name := range files {
				lower(read(path.Join(mount, group, name)), 1)
			}
			if group == "/" {
				break
			}
		}
	}
	return limit
}
