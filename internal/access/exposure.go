package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
)

// Danger is the clause with which every message names this risk.
const Danger = "users might read keys that they never had access to"

// ExposureReport has one grant of each affected user, by name. The empty name stands for all clients.
type ExposureReport map[string]Grant

// Users returns the names in order.
func (r ExposureReport) Users() []string { return slices.Sorted(maps.Keys(r)) }

// String lists the first users with their keys.
func (r ExposureReport) String() string {
	const listed = 20
	var texts []string
	for _, user := range r.Users()[:min(len(r), listed)] {
		switch g := r[user]; {
		case user == "":
			texts = append(texts, "every client (authentication would be off)")
		case g.Tenant != "":
			texts = append(texts, fmt.Sprintf("user %.64q of tenant %q (prefix %.64q)", user, g.Tenant, g.Start))
		default:
			texts = append(texts, fmt.Sprintf("user %.64q (keys from %.64q)", user, g.Start))
		}
	}
	if len(r) > listed {
		texts = append(texts, fmt.Sprintf("and %d more users", len(r)-listed))
	}
	return strings.Join(texts, ", ")
}

// Err refuses the risk, or returns nil if nobody is affected. remedy is what the operator can do instead of consenting.
func (r ExposureReport) Err(cause, remedy string) error {
	if len(r) == 0 {
		return nil
	}
	return risk.Check(risk.New(risk.AllowExposedKeys, false, "%s, so %s: %v; %s, or check these keys before the users connect", cause, Danger, r, remedy))
}
