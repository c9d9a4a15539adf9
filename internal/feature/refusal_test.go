package feature

import (
	"strings"
	"testing"
)

// A new or restored cluster has an old version until all its members have started, and an upgrade
// cannot finish while one is down. Any feature may be refused for that reason.
func TestRefusalSaysToStartAllMembers(t *testing.T) {
	for _, f := range []Feature{Planner, Joins, Tenants, Imports, ForcedMoves} {
		for _, want := range []string{"start all members", "new or restored cluster", "hawser upgrade finish"} {
			if !strings.Contains(f.Refusal(), want) {
				t.Errorf("%q lacks %q", f.Refusal(), want)
			}
		}
	}
}
