package tenancy

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has what the sequencer, the servers and a follower share about a tenant's move to another
// cluster (R20).

// DepartureHeader is the metadata key by which a follower names the DepartureClusterID of its tenant, in hexadecimal. The call is
// rejected if its user belongs to any other.
const DepartureHeader = "hawser-tenant"

// ErrFenced rejects a write by a user of a fenced tenant.
var ErrFenced error = &placementpb.AuthError{Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT, Message: "the tenant is fenced"}

// DepartureClusterID returns the ID by which backups and followers know a tenant of a cluster. An import changes it.
func DepartureClusterID(host uint64, t *placementpb.Tenant) uint64 {
	sum := sha256.Sum256(fmt.Append(nil, host, t.GetId(), t.GetCreated()))
	return binary.BigEndian.Uint64(sum[:])
}

// Fenced reports whether a tenant, which may be nil, has a fence.
func Fenced(t *placementpb.Tenant) bool { return t.GetDeparture().GetFenced() }

// IsDepartureStep reports whether a change concerns a tenant's fence, or the consent to one.
func IsDepartureStep(c *placementpb.TenantChange) bool {
	return IsOwnDepartureStep(c) || c.GetAction() == placementpb.TenantChange_ACTION_SET_DEPARTURE || c.GetAction() == placementpb.TenantChange_ACTION_UNFENCE
}

// IsOwnDepartureStep reports whether a change is a step that the tenant's users may take.
func IsOwnDepartureStep(c *placementpb.TenantChange) bool {
	return c.GetAction() == placementpb.TenantChange_ACTION_FENCE || c.GetAction() == placementpb.TenantChange_ACTION_RELEASE
}

// DepartureObstacle says why a tenant accepts no new fence, or is empty.
func DepartureObstacle(t *placementpb.Tenant) string {
	switch {
	case t.Removing || t.Import != nil:
		return fmt.Sprintf("tenant %q is being imported or removed", t.Name)
	case !t.Departure.GetAllowed():
		return fmt.Sprintf("tenant %q may not move out; root of its cluster must first run `hawser tenant allow-move %[1]s`", t.Name)
	}
	return ""
}

// DepartureConflict is the error for a change to a fenced tenant by anybody but its users.
func DepartureConflict(t *placementpb.Tenant) error {
	return &placementpb.AuthError{
		Refusal: placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT,
		Message: fmt.Sprintf("tenant %q is fenced for its move to another cluster", t.Name),
	}
}
