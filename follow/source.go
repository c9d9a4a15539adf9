// Package follow keeps this cluster a copy of another cluster, its source, and promotes it
// (DESIGN.md). It runs the follower task and the operator's commands. Below it, ingest holds the follow state and writes
// a source's revisions (R14), load brings a copy to a snapshot, and preflight judges facts about both clusters.
// tenantmove has a tenant follow instead, through Target and Rules.
//
// It releases no fence before the failure of its attempt is committed, and shows no credential.
package follow

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// ErrDenied means that the source rejected the follower's login or permissions.
var ErrDenied = errors.New("the source denies access; --source-user needs the right password and the role root, or a tenant")

// ErrSourceFollows means that the source no longer decides its own history.
var ErrSourceFollows = errors.New("the source is itself a follower")

// Source is a connection to the cluster that is followed.
type Source interface {
	standby.Reader
	// Marks returns what shows a restore of the source.
	Marks(t *background.Task) (Marks, error)
	// Dates returns those of a Hawser's revisions, the last of which is the present. etcd has none.
	Dates(t *background.Task) (clock.Marks, error)
	// Size measures the database of etcd.
	Size(t *background.Task) (Size, error)
	// Hold keeps history for a follower while tenants compact (R17). It returns nil for etcd and for a tenant.
	Hold(t *background.Task, r *adminpb.HoldRequest) (*adminpb.HoldResponse, error)

	// Snapshot returns the whole state. The caller closes it. scratch.ErrNoSpace may come from either cluster.
	Snapshot(t *background.Task, opts load.Options) (*load.Snapshot, error)
	// Stream is Snapshot for a load in parts, and needs no disk space. etcd does not serve it.
	Stream(t *background.Task) (*load.Snapshot, error)
	// AuthSnapshot returns the users and roles. It may cost as much as Snapshot.
	AuthSnapshot(t *background.Task, opts load.Options) (load.SnapshotAuth, error)
	// Auth is linearizable.
	Auth(t *background.Task) (AuthStatus, error)
	// Leases lists the leases, linearizably.
	Leases(t *background.Task) ([]int64, error)
	// TTLs returns the granted TTLs of those leases that still exist.
	TTLs(t *background.Task, ids []int64) ([]ingest.Lease, error)

	// MayFence returns the reason why Fence would be refused now.
	MayFence(t *background.Task) error
	// Fence returns once the source rejects all changes of keys and leases. It can be repeated.
	Fence(t *background.Task, token uint64) error
	// Release lifts the fence that has this token, if there is one.
	Release(t *background.Task, token uint64) error
	// Fences returns the tokens of all fences, linearizably. ErrSourceFollows.
	Fences(t *background.Task) ([]uint64, error)
}

// Size describes the database of one member at a revision.
type Size struct {
	Revision int64
	// FileBytes is the length of a snapshot. UsedBytes leaves out its free pages.
	FileBytes, UsedBytes int64
}

// FenceSuspendsAuth reports whether a version of etcd lets any client use the Auth API while it is
// fenced. An alarm there replaces the code that checks permissions, until the member restarts.
func FenceSuspendsAuth(etcdVersion string) bool {
	var minor, patch int
	_, err := fmt.Sscanf(etcdVersion, "3.%d.%d", &minor, &patch)
	return err == nil && (minor < 5 || minor == 5 && patch < 36)
}

// AuthStatus changes with every change of users or roles.
type AuthStatus struct {
	// Revision is 0 if the source cannot tell, like etcd 3.4.
	Revision uint64
	Enabled  bool
}
