package grpcsource

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// AuthSnapshot downloads a snapshot, unless the source is a Hawser that sends its users alone.
func (s *source) AuthSnapshot(t *background.Task, opts load.Options) (load.SnapshotAuth, error) {
	if s.isTenant() {
		return load.SnapshotAuth{Revision: tenantAuth.Revision}, nil
	}
	if s.hawser {
		if users, err := call(t, s.member, callTimeout, s.backupUsers); err == nil {
			return users, nil
		}
	}
	opts.Progress = func(load.Progress) {}
	snapshot, err := s.Snapshot(t, opts)
	if err != nil {
		return load.SnapshotAuth{}, err
	}
	return snapshot.Auth, snapshot.Close()
}

// backupUsers reads the header of an incremental backup, which has the users with their dates. The
// stream ends with ctx.
func (m *member) backupUsers(ctx context.Context) (load.SnapshotAuth, error) {
	now, err := m.current(ctx)
	if err != nil {
		return load.SnapshotAuth{}, err
	}
	stream, err := adminpb.NewAdminClient(m.conn).Backup(ctx, &adminpb.BackupRequest{AfterRevision: now.GetRevision()})
	var first *adminpb.BackupResponse
	for err == nil && first.GetHeader() == nil {
		first, err = stream.Recv()
	}
	if err != nil {
		return load.SnapshotAuth{}, err
	}
	state := new(placementpb.AuthSnapshot)
	if err := proto.Unmarshal(first.Header.Auth, state); err != nil {
		return load.SnapshotAuth{}, err
	}
	return usersAt(state, first.Header.Revision), m.checkHeader(&pb.ResponseHeader{ClusterId: first.Header.ClusterId})
}

// usersAt returns what a follower copies of the auth state in a backup of a revision. It edits the state.
func usersAt(state *placementpb.AuthSnapshot, revision int64) load.SnapshotAuth {
	state.Configuration = nil
	if len(state.Tenants) == 0 && state.Header != nil {
		state.Header.LastTenant = 0 // The source's former tenants are not the follower's.
	}
	return load.SnapshotAuth{State: state, Revision: state.GetHeader().GetRevision(), At: revision}
}
