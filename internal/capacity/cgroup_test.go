package capacity

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCores(t *testing.T) {
	none := math.Inf(1)
	for name, c := range map[string]struct {
		groups string
		files  map[string]string
		want   float64
	}{
		"no cgroups":   {"", nil, none},
		"v2":           {"0::/\n", map[string]string{"cpu.max": "50000 100000\n"}, 0.5},
		"v2 unlimited": {"0::/\n", map[string]string{"cpu.max": "max 100000\n"}, none},
		"v2 ancestor":  {"0::/pod/app\n", map[string]string{"pod/cpu.max": "250000 100000\n", "pod/app/cpu.max": "400000 100000\n"}, 2.5},
		"v1":           {"5:memory:/a\n4:cpu,cpuacct:/docker/1\n", map[string]string{"cpu/cpu.cfs_quota_us": "150000\n", "cpu/cpu.cfs_period_us": "100000\n"}, 1.5},
		"v1 unlimited": {"4:cpu,cpuacct:/\n", map[string]string{"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, none},
		"malformed":    {"x\n0::/\n", map[string]string{"cpu.max": "1000 0\n"}, none},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}}
		for file, content := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(content)}
		}
		if got := CgroupCores(root); got != c.want {
			t.Errorf("%s: %v cores, want %v", name, got, c.want)
		}
	}
}
