package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestFounderFlags(t *testing.T) {
	for _, c := range []struct{ labels, disks, want string }{
		{"", "", "[] 0 [] 0 "},
		{"disk=nvme a:zone=x:1", "1kb b:2kb", "[disk=nvme zone=x:1] 1000 [disk=nvme] 2000 "},
		{"c:zone=x", "", `"c:zone=x" names no member`},
		{"zone=x b:zone=y", "", `member "b": the label zone has two values`},
		{"a:zone", "", "has no value"},
		{"", "a:1GB", `member "b" has 0 sizes`},
		{"", "1GB 2GB", `member "a" has 2 sizes`},
		{"", "large", `"large" must be a size`},
	} {
		founders, got := []*placementpb.FoundingMember{{Name: "a"}, {Name: "b"}}, ""
		err := FounderFlags{strings.Fields(c.labels), strings.Fields(c.disks)}.Describe(founders)
		for _, m := range founders {
			got += fmt.Sprintf("%v %d ", placementpb.FormatLabels(m.Labels), m.Capacity)
		}
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("labels %q and disks %q: %s, want %s", c.labels, c.disks, got, c.want)
		}
	}
}
