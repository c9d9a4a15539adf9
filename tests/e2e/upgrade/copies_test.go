package upgrade

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Release 0.5.0 knows neither holds nor floors in copies. Here it copies a cluster whose tenant removes history.
func TestEarlierReleaseCopiesATenantThatCompacts(t *testing.T) {
	old := releasedBinary(t, version4Release.commit)
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience)
	defer cancel()
	source := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}).Nodes[0]
	core, endpoint := source.Inside().Core(), source.Inside().ClientAddr()
	await := func(what string, done func() bool) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("%s, with the holds %v", what, core.Holds.List()) }, done)
	}
	as := func(user, endpoint string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Username: user, Password: rootPassword, Logger: zap.NewNop()})
		check(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	await("cluster version 5", func() bool { return core.Version.Current() >= placementpb.Version5 })
	for _, user := range []string{"root", "a"} {
		must(t)(source.Client().UserAdd(ctx, user, rootPassword))
	}
	must(t)(source.Client().UserGrantRole(ctx, "root", "root"))
	must(t)(source.Client().AuthEnable(ctx))
	must(t)(adminpb.NewTenantsClient(as("root", endpoint).ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("a/"), Users: []string{"a"}}))
	a := as("a", endpoint)
	compact := func() (floor int64) {
		for range 3 {
			put, err := a.Put(ctx, "key", "v")
			check(t, err)
			floor = put.Header.Revision
		}
		must(t)(a.Compact(ctx, floor, clientv3.WithCompactPhysical()))
		return floor
	}
	awaitRemoval := func(floor int64) {
		t.Helper()
		await("the removal of history", func() bool { return core.MVCC.Floor([]byte("a/"), []byte("a0")) >= floor })
	}
	wantFloor := func(endpoint string, floor int64) {
		t.Helper()
		c := as("a", endpoint)
		await(fmt.Sprint("a copy that is compacted at ", floor), func() bool {
			_, below := c.Get(ctx, "key", clientv3.WithRev(floor-1), clientv3.WithSerializable())
			_, at := c.Get(ctx, "key", clientv3.WithRev(floor), clientv3.WithSerializable())
			return at == nil && errors.Is(below, rpctypes.ErrCompacted)
		})
	}
	run := func(args ...string) {
		t.Helper()
		if out, code := command(t, old, args...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", args[:2], code, out)
		}
	}

	floor := compact()
	awaitRemoval(floor)
	backups, restored := filepath.Join(t.TempDir(), backupsDir), filepath.Join(t.TempDir(), "restored")
	run(append([]string{"backup", "create", backups}, asRoot(endpoint)...)...)
	run("backup", "restore", backups, "--data-dir", restored)
	withFloors := filepath.Join(t.TempDir(), backupsDir)
	check(t, online.Create(ctx, withFloors, online.Options{Interval: patience, Observer: unobserved{}, Dial: func(context.Context) (online.Cluster, error) {
		return online.Cluster{Conn: as("root", endpoint).ActiveConnection(), Timeout: patience}, nil
	}}))
	run("backup", "restore", withFloors, "--data-dir", restored+"2")
	core.Holds.Release(core.Holds.List()[0].Owner)

	cluster := processes.Run(t, processes.Options{Binary: old, Dir: t.TempDir(), Members: 1})
	standby := cluster.Members[0]
	follow := adminpb.NewFollowClient(cluster.Client(t).ActiveConnection())
	await("the start of following", func() bool {
		_, err := follow.StartFollowing(ctx, &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{endpoint}, Login: "root", Password: rootPassword}})
		return err == nil
	})
	await("the load", func() bool { return strings.Contains(standby.Log(1<<20), "following the source") })
	floor = compact()
	wantFloor(standby.Client, floor)
	awaitRemoval(floor)

	restart := func(meanwhile func()) (reloaded bool) {
		check(t, standby.Terminate(ctx))
		meanwhile()
		check(t, standby.Start())
		wantFloor(standby.Client, floor)
		return strings.Contains(standby.Log(1<<20), "loading a snapshot again")
	}
	if restart(func() { floor = compact() }) {
		t.Error("the standby has loaded a snapshot although it had a hold")
	}
	if !restart(func() {
		core.Holds.Release(core.Holds.List()[0].Owner)
		floor = compact()
		awaitRemoval(floor)
	}) {
		t.Error("the standby has lost its hold, and has not loaded a snapshot")
	}
}

// unobserved implements online.Observer.
type unobserved struct{}

func (unobserved) StartingFull(string)                {}
func (unobserved) Progress(_, _ int64)                {}
func (unobserved) Wrote(*archive.File, online.Reason) {}
func (unobserved) Unchanged(*archive.File)            {}
func (unobserved) Retrying(error)                     {}
