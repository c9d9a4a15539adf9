package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
)

func TestStartsAndStopsBesideTheEarlierRelease(t *testing.T) {
	old, current := releasedBinary(t, latestRelease), compat.HawserBinary(t)
	r := startQuiet(t, old, 3)
	expect := func(endpoint string, starts, stops int) {
		t.Helper()
		out, code := hawser(t, endpoint, "cluster", "events")
		if got := fmt.Sprint(code, strings.Count(out, "n1 started"), strings.Count(out, "n1 stopped cleanly")); got != fmt.Sprint(0, starts, stops) {
			t.Fatalf("want %d starts and %d stops:\n%s", starts, stops, out)
		}
	}
	restart := func(binary string) {
		r.restart(r.Members[0], binary)
		must(t)(connect(t, "root", rootPassword, r.endpoints[0]).Get(t.Context(), "k"))
	}
	restart(current)
	restart(current)
	expect(r.endpoints[0], 3, 2)
	expect(r.endpoints[1], 3, 2)
	restart(old)
	expect(r.endpoints[0], 4, 3)
	restart(current)
	expect(r.endpoints[0], 5, 4)
}
