// Package exposure finds the users who might read keys that they never could, because the keys and the
// users of a copy are from different moments (R16). It changes nobody's access.
package exposure

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Flag gives the operator's consent, in every command.
const Flag = "allow-exposed-keys"

// ErrNeedsConsent matches the errors of Report.Err.
var ErrNeedsConsent = errors.New("users might read keys that they never had access to")

// Report has one grant of each affected user, by name. The empty name stands for all clients.
type Report map[string]Grant

// Users returns the names in order.
func (r Report) Users() []string { return slices.Sorted(maps.Keys(r)) }

// String lists the first users with their keys.
func (r Report) String() string {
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

// Err returns nil if nobody is affected. remedy is what the operator can do instead of consenting.
func (r Report) Err(cause, remedy string) error {
	if len(r) == 0 {
		return nil
	}
	return fmt.Errorf("%s, so %w: %v; %s, or give --%s and check these keys before the users connect", cause, ErrNeedsConsent, r, remedy, Flag)
}
