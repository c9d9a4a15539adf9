package admin

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestStatusWarnsOfAnUnfinishedUpgrade(t *testing.T) {
	for _, tc := range []struct {
		version, last placementpb.Version
		command       string
	}{{0, 8, ""}, {7, 7, "hawser upgrade status"}, {7, 8, "hawser upgrade finish"}, {8, 8, ""}} {
		v := healthyView(3, 3, []uint64{1, 2, 3})
		v.version, v.loads[1].MaxVersion, v.loads[2].MaxVersion, v.loads[3].MaxVersion = tc.version, 8, 8, uint32(tc.last)
		st, command := v.status(), ""
		for _, w := range st.Warnings {
			if command += w.Command; w.Kind != "upgrade-unfinished" || !strings.Contains(w.Message, w.Command) {
				t.Errorf("%+v: the warning is %v", tc, w)
			}
		}
		if st.Health != "healthy" || command != tc.command {
			t.Errorf("%+v: the cluster is %s, and the command is %q", tc, st.Health, command)
		}
	}
}
