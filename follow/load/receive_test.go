package load

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/etcddb"
)

// encode returns a snapshot as etcd sends it. It has one user.
func encode(t *testing.T, s *Snapshot) []byte {
	var versions []mvcc.Version
	must(t, s.Versions(func(v *mvcc.Version) error {
		versions = append(versions, *v)
		return nil
	}))
	state := &etcdfile.State{Revision: s.Revision, Compacted: s.Compacted, Auth: etcdfile.Auth{
		Enabled: true, Revision: 9, Users: []*authpb.User{{Name: []byte("root"), Password: []byte("hash"), Roles: []string{"root"}}},
	}}
	for _, l := range s.Leases {
		state.Leases = append(state.Leases, etcdfile.Lease{ID: l.ID, TTL: l.TTL})
	}
	file := etcddb.Encode(t, state, versions...)
	sum := sha256.Sum256(file)
	return append(file, sum[:]...)
}

func stream(file []byte) func() (*etcdserverpb.SnapshotResponse, error) {
	return func() (*etcdserverpb.SnapshotResponse, error) {
		if len(file) == 0 {
			return nil, io.EOF
		}
		blob := file[:min(len(file), 32<<10)]
		file = file[len(blob):]
		return &etcdserverpb.SnapshotResponse{Blob: blob, RemainingBytes: uint64(max(len(file)-sha256.Size, 0))}, nil
	}
}

func TestStreamIsLoadedWithLeasesAndUsers(t *testing.T) {
	s, f, opts := newSource(), newFollower(t), Options{Space: scratch.Space{Dir: t.TempDir()}, Progress: unreported}
	s.leases[-7], s.leases[3] = 60, 5
	for range 3 {
		s.txn(func() { s.put("a", "value", -7) })
	}
	s.compacted = 3
	file := encode(t, s.current())
	snapshot, err := Receive(t.Context(), stream(file), opts)
	must(t, err)
	must(t, errors.Join(f.load(snapshot, opts), snapshot.Close()))
	f.check(s, s.compacted)
	alone, err := receiveAuth(t.Context(), stream(file), opts)
	must(t, err)
	for _, auth := range []SnapshotAuth{alone, {State: f.auth, Revision: snapshot.Auth.Revision}} {
		h, users := auth.State.GetHeader(), auth.State.GetUsers()
		if auth.Revision != 9 || h.GetRevision() != 9 || !h.GetEnabled() || len(users) != 1 || string(users[0].Password) != "hash" {
			t.Errorf("got %v", auth)
		}
	}
}

func TestBadStreamsAreRejected(t *testing.T) {
	s, space := newSource(), scratch.Space{Dir: t.TempDir()}
	s.set("a", "the value")
	file, errLost := encode(t, s.current()), errors.New("connection lost")
	full := scratch.Space{Dir: space.Dir, Free: func() (uint64, error) { return uint64(len(file)) / 2, nil }}
	for name, c := range map[string]struct {
		recv  func() (*etcdserverpb.SnapshotResponse, error)
		space scratch.Space
		want  error
	}{
		"empty":       {stream(nil), space, etcdfile.ErrNotEtcd},
		"half":        {stream(file[:len(file)/2]), space, etcdfile.ErrDamaged},
		"no checksum": {stream(file[:len(file)-sha256.Size]), space, etcdfile.ErrDamaged},
		"altered":     {stream(bytes.Replace(file, []byte("the value"), []byte("The value"), 1)), space, etcdfile.ErrDamaged},
		"appended":    {stream(slices.Concat(file, []byte{0})), space, etcdfile.ErrDamaged},
		"full disk":   {stream(file), full, scratch.ErrNoSpace},
		"broken":      {func() (*etcdserverpb.SnapshotResponse, error) { return nil, errLost }, space, errLost},
	} {
		if _, err := Receive(t.Context(), c.recv, Options{Space: c.space, Progress: unreported}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestANewerStorageVersionIsLoadedOnRequest(t *testing.T) {
	s := newSource()
	s.txn(func() { s.put("a", "value", 0) })
	file := encode(t, s.current())
	for version, skippable := range map[string]bool{"3.8.0": true, "4.0.0": false} {
		newer := bytes.ReplaceAll(file[:len(file)-sha256.Size], []byte(etcdfile.StorageVersion), []byte(version))
		sum := sha256.Sum256(newer)
		newer = append(newer, sum[:]...)
		opts := Options{Space: scratch.Space{Dir: t.TempDir()}, Progress: unreported}
		if _, err := receiveAuth(t.Context(), stream(newer), opts); err == nil || errors.Is(err, etcdfile.ErrNewerVersion) != skippable {
			t.Errorf("%s: %v", version, err)
		}
		opts.SkipVersionCheck = true
		if _, err := receiveAuth(t.Context(), stream(newer), opts); (err == nil) != skippable {
			t.Errorf("%s, without the check: %v", version, err)
		}
	}
}

func unreported(Progress) {}

// receiveAuth is Receive for the users and roles alone.
func receiveAuth(ctx context.Context, recv func() (*etcdserverpb.SnapshotResponse, error), opts Options) (SnapshotAuth, error) {
	s, err := Receive(ctx, recv, opts)
	if err != nil {
		return SnapshotAuth{}, err
	}
	return s.Auth, s.Close()
}
