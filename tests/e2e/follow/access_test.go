package follow

import (
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// handover is a standby at whose source the prefix p/ passes from the user "old" to "new". The user
// "neighbour" keeps its own prefix throughout.
type handover struct {
	*site
	hooks hooks
	root  *clientv3.Client
	// tenants is nil if the users have roles.
	tenants    adminpb.TenantsClient
	loseSource func()
}

func eachHandover(t *testing.T, test func(*handover)) {
	for _, way := range []string{"tenants", "roles", "etcd"} {
		t.Run(way, func(t *testing.T) {
			r, h := newRig(t), new(handover)
			h.site = r.hawser(1, &h.hooks)
			var source *adminpb.FollowSource
			if way == "etcd" {
				e := r.etcd(processes.Options{Flags: []string{"--bcrypt-cost", "4"}})
				if _, err := e.AuthStatus(r.ctx); err != nil {
					t.Skip("this etcd cannot report changes of its users")
				}
				source, h.root, h.loseSource = e.settings(), e.Client, e.cluster.Members[0].Kill
			} else {
				s := r.hawser(1, nil)
				n := s.cluster.Nodes[0]
				r.await("the first cut", func() bool { return n.Inside().Core().Version.Known() })
				source, h.root, h.loseSource = s.settings(), s.Client, n.Kill
			}
			for _, user := range []string{"root", "old", "new", "neighbour", "newcomer"} {
				r.must(h.root.UserAdd(r.ctx, user, user))
				r.must(h.root.RoleAdd(r.ctx, user))
				r.must(h.root.UserGrantRole(r.ctx, user, user))
			}
			r.must(h.root.AuthEnable(r.ctx))
			source.Login, source.Password, h.root = "root", "root", r.login(source.Endpoints, nil, "root", "root")
			if way == "tenants" {
				h.tenants = adminpb.NewTenantsClient(h.root.ActiveConnection())
			}
			h.give("old", "p/")
			h.give("neighbour", "q/")
			h.put("q/own")
			h.follow(source)
			h.use(h.as("root"))
			h.awaitRevision(h.put("p/secret"))
			test(h)
		})
	}
}

func (h *handover) as(user string) *clientv3.Client {
	return h.login(h.settings().Endpoints, nil, user, user)
}

func (h *handover) put(key string) int64 {
	resp, err := h.root.Put(h.ctx, key, "v")
	h.must(resp, err)
	return resp.Header.Revision
}

func (h *handover) awaitRevision(revision int64) {
	h.awaitStatus("a write", func(st *adminpb.FollowStatus) bool { return st.Revision >= revision })
}

func (h *handover) give(user, prefix string) {
	if h.tenants == nil {
		h.must(h.root.RoleGrantPermission(h.ctx, user, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermRead)))
	} else {
		h.must(h.tenants.CreateTenant(h.ctx, &adminpb.CreateTenantRequest{Name: user, Prefix: []byte(prefix), Users: []string{user}}))
	}
}

func (h *handover) pass() {
	if h.tenants == nil {
		h.must(h.root.UserRevokeRole(h.ctx, "old", "old"))
		h.must(h.root.Delete(h.ctx, "p/secret"))
	} else {
		h.must(h.tenants.RemoveTenant(h.ctx, &adminpb.RemoveTenantRequest{Name: "old", DeleteKeys: true}))
	}
	h.give("new", "p/")
}

// read counts a stored key at the standby, as a user.
func (h *handover) read(user, key string) (int64, error) {
	if h.tenants != nil {
		_, key, _ = strings.Cut(key, "/")
	}
	resp, err := pb.NewKVClient(h.as(user).ActiveConnection()).Range(h.ctx, &pb.RangeRequest{Key: []byte(key), Serializable: true})
	return resp.GetCount(), err
}

func TestUsersAheadOfTheKeys(t *testing.T) {
	eachHandover(t, func(h *handover) {
		h.hooks.stalledAt.Store(h.hooks.watchedFrom.Load())
		h.pass()
		h.give("newcomer", "empty/")
		h.await("the new users", func() bool { return h.cluster.Nodes[0].Inside().Core().Auth.View().GrantedAt("newcomer") > 0 })
		h.loseSource()
		force := &adminpb.PromoteRequest{Force: true}
		_, err := h.admin.Promote(h.ctx, force)
		h.wantError(err, codes.FailedPrecondition, "--allow-exposed-keys")
		h.awaitPhase(phaseFollowing)
		h.must(h.admin.StopFollowing(h.ctx, &adminpb.StopFollowingRequest{}))

		if count, err := h.read("neighbour", "q/own"); count != 1 {
			h.Errorf("the neighbour cannot read its key: %v", err)
		}
		_, err = h.read("new", "p/secret")
		h.wantError(err, codes.Unavailable, "has not caught up")
		conn := h.as("new").ActiveConnection()
		stream, err := pb.NewKVClient(conn).RangeStream(h.ctx, &pb.RangeRequest{Key: []byte("p/secret"), Serializable: true})
		h.must(stream, err)
		_, err = stream.Recv()
		h.wantError(err, codes.Unavailable, "has not caught up")
		if h.tenants == nil {
			watch, err := pb.NewWatchClient(conn).Watch(h.ctx)
			h.must(watch, err)
			h.must(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("p/secret")}}}))
			_, err = watch.Recv()
			h.wantError(err, codes.Unavailable, "has not caught up")
		} else {
			snapshot, err := h.Snapshot(h.ctx)
			if err == nil {
				_, err = io.ReadAll(snapshot)
			}
			h.wantError(err, codes.FailedPrecondition, `user "new"`)
			own, err := pb.NewMaintenanceClient(conn).Snapshot(h.ctx, &pb.SnapshotRequest{})
			h.must(own, err)
			_, err = own.Recv()
			h.wantError(err, codes.FailedPrecondition, "has not caught up")
		}

		h.await("a refusal that names only the new user", func() bool { // A slow probe would name the newcomer too.
			if _, err = h.admin.Promote(h.ctx, force); err == nil {
				h.Fatal("the promotion needs no consent")
			}
			return strings.Contains(err.Error(), `user "new"`) && strings.Count(err.Error(), `user "`) == 1
		})
		force.AllowExposedKeys, force.BumpRevision = true, 1
		h.must(h.admin.Promote(h.ctx, force))
		h.await("the accepted access", func() bool { count, _ := h.read("new", "p/secret"); return count == 1 })
	})
}

func TestWatchWaitsForTheKeysBeforeItsGrant(t *testing.T) {
	eachHandover(t, func(h *handover) {
		h.hooks.paused.Store(true)
		h.put("q/own")
		h.await("the pause", h.hooks.held.Load)
		granted := h.put("q/own")
		if h.tenants == nil {
			h.give("new", "p/")
		} else {
			h.must(h.tenants.SetTenant(h.ctx, &adminpb.SetTenantRequest{Name: "old", Users: []string{"new"}, SetUsers: true}))
		}
		h.await("the new user", func() bool { return h.cluster.Nodes[0].Inside().Core().Auth.View().GrantedAt("new") > 0 })
		watch, err := pb.NewWatchClient(h.as("new").ActiveConnection()).Watch(h.ctx)
		h.must(watch, err)
		began := time.Now()
		h.must(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("p/secret")}}}))
		time.AfterFunc(100*time.Millisecond, func() { h.hooks.paused.Store(false) })
		// On a slow machine the keys may take longer than the second for which it waits.
		if created, err := watch.Recv(); err != nil && time.Since(began) < time.Second || err == nil && (created.Canceled || created.Header.Revision < granted) {
			h.Errorf("the watch begins with %v, after a grant at %d: %v", created, granted, err)
		}
	})
}

func TestKeysWaitForTheUsers(t *testing.T) {
	eachHandover(t, func(h *handover) {
		var failing atomic.Bool
		failing.Store(true)
		h.hooks.always(beforeAuthSnapshot, func(*background.Task) error {
			if failing.Load() {
				return errors.New("no users today")
			}
			return nil
		})
		h.pass()
		revision := h.put("p/later")
		h.awaitStatus("the failure", func(st *adminpb.FollowStatus) bool { return strings.Contains(st.Error, "no users today") })
		if count, err := h.read("old", "p/later"); count != 0 || err != nil {
			h.Errorf("the old user finds %d keys of its successor: %v", count, err)
		}
		failing.Store(false)
		h.awaitRevision(revision)
		_, err := h.read("old", "p/later")
		h.wantError(err, codes.PermissionDenied, "permission denied")

		// The last write before the source's end needs no consent.
		h.awaitRevision(h.put("p/last"))
		h.loseSource()
		h.must(h.admin.StopFollowing(h.ctx, &adminpb.StopFollowingRequest{}))
		h.must(h.admin.Promote(h.ctx, &adminpb.PromoteRequest{Force: true}))
	})
}
