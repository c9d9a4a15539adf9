package capacity

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// This file reads the limits of the process's Linux control groups. Each function takes the
// root of the file system, and finds no limit where the files are missing.

// CgroupMemory returns the lowest memory limit in bytes, or math.MaxInt64 if there is none.
func CgroupMemory(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	for _, dir := range directories(root, "memory") {
		for _, n := range numbers(root, dir, "memory.max", "memory.high", "memory.limit_in_bytes") {
			if n > 0 {
				limit = min(limit, n)
			}
		}
	}
	return limit
}

// CgroupCores returns the lowest CPU quota in cores, or +Inf if there is none.
func CgroupCores(root fs.FS) float64 {
	limit := math.Inf(1)
	for _, dir := range directories(root, "cpu") {
		// Both versions give the quota, then its period.
		if n := numbers(root, dir, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"); len(n) == 2 && n[0] > 0 && n[1] > 0 {
			limit = min(limit, float64(n[0])/float64(n[1]))
		}
	}
	return limit
}

// directories returns those of the process's group and its ancestors, in cgroup v2 and in the
// v1 hierarchy of a controller.
func directories(root fs.FS, controller string) (dirs []string) {
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		mount := "sys/fs/cgroup"
		switch {
		case len(f) < 3:
			continue
		case slices.Contains(strings.Split(f[1], ","), controller):
			mount = path.Join(mount, controller)
		case f[1] != "":
			continue
		}
		// A container may see its own group at the mount point, under whatever path.
		for group := path.Clean("/" + f[2]); ; group = path.Dir(group) {
			if dirs = append(dirs, path.Join(mount, group)); group == "/" {
				break
			}
		}
	}
	return dirs
}

// numbers returns the words of the files that exist. A word that is no number, such as "max", is 0.
func numbers(root fs.FS, dir string, files ...string) (all []int64) {
	for _, name := range files {
		content, _ := fs.ReadFile(root, path.Join(dir, name))
		for word := range strings.FieldsSeq(string(content)) {
			n, _ := strconv.ParseInt(word, 10, 64)
			all = append(all, n)
		}
	}
	return all
}
