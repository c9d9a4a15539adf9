package online

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// inOldestFormat writes a file for earlier releases, and again if it turns out to need source revisions. The format
// is at the start of a file, which an object store cannot change.
func inOldestFormat(write func(sourceRevisions bool) error) error {
	if err := write(false); !errors.Is(err, importmark.ErrLateSource) {
		return err
	}
	return write(true)
}

// expectsSourceRevisions saves a full backup that second pass, except for the history of a removed tenant.
func expectsSourceRevisions(h *adminpb.BackupHeader) bool {
	var users placementpb.AuthSnapshot
	return proto.Unmarshal(h.Auth, &users) == nil && slices.ContainsFunc(users.Tenants, (*placementpb.Tenant).GetSourceRevisions)
}
