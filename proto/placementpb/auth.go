package placementpb

import "strings"

// AuthError is a refusal by authentication. proxy/errors.go maps each to etcd's.
type AuthError struct {
	Refusal AuthRefusal
	// Message explains a refusal that concerns tenants, for which etcd has no error.
	Message string
}

func (e *AuthError) Error() string {
	if e.Message != "" {
		return "hawser: " + e.Message
	}
	return "auth: " + strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(e.Refusal.String(), "AUTH_REFUSAL_"), "_", " "))
}

// Is makes two refusals for the same reason equal for errors.Is.
func (e *AuthError) Is(target error) bool {
	t, ok := target.(*AuthError)
	return ok && t.Refusal == e.Refusal
}

// Unchecked is the permit of what a node asks for itself, for no client (R9).
const Unchecked = ^uint64(0)
