package follow

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// backUp returns a full backup of the cluster of a client.
func (r rig) backUp(c *clientv3.Client) *archive.Point {
	dir, cluster := r.TempDir(), online.Cluster{Conn: c.ActiveConnection(), Timeout: time.Minute}
	dial := func(context.Context) (online.Cluster, error) { return cluster, nil }
	r.must(nil, online.Create(r.ctx, dir, online.Options{Open: archive.OpenDirectory, Dial: dial, Interval: time.Minute, Observer: silentObserver{}}))
	files, err := testcluster.ListBackups(dir)
	r.must(files, err)
	point, err := files.Find(archive.Selector{})
	r.must(point, err)
	return point
}

// oldSource is a Hawser that was founded a year ago, and a backup of it.
type oldSource struct {
	rig
	*testcluster.Node
	address string
	point   *archive.Point
}

func (r rig) oldSource() *oldSource {
	s := &oldSource{rig: r, address: ports.Loopback(r)}
	clock := new(wallclock.Clock)
	clock.Step(-365 * 24 * time.Hour)
	s.Node = testcluster.Start(r, testcluster.Options{Configure: s.listen, Tune: func(c *node.CoreConfig) { c.Now = clock.Now }})
	r.must(s.Client().Put(r.ctx, "kept", ""))
	clock.Step(365 * 24 * time.Hour)
	s.point = r.backUp(s.Client())
	return s
}

func (s *oldSource) listen(c *config.Config) {
	c.ListenClientURLs = []url.URL{{Scheme: "http", Host: s.address}}
}

func (s *oldSource) settings() *adminpb.FollowSource {
	return &adminpb.FollowSource{Endpoints: []string{s.address}}
}

// restore replaces the source with a default restore of its backup, and returns the revision of a write there.
func (s *oldSource) restore() int64 {
	s.Kill()
	cfg := node.RestoreConfig{Config: config.Config{DataDir: s.TempDir()}}
	cfg.BumpAtStart = true
	s.must(testcluster.RestoreBackup(s.ctx, s.point, cfg))
	s.Node = testcluster.Start(s.rig, testcluster.Options{Configure: func(c *config.Config) {
		s.listen(c)
		c.DataDir = cfg.DataDir
	}})
	put, err := s.Client().Put(s.ctx, "restored", "")
	s.must(put, err)
	return put.Header.Revision
}

// wantContinuesAbove checks a promoted copy against a revision that clients have seen elsewhere.
func (r rig) wantContinuesAbove(c *clientv3.Client, seen int64) {
	r.Helper()
	put, err := c.Put(r.ctx, "promoted", "")
	r.must(put, err)
	if put.Header.Revision <= seen || put.Header.Revision >= 1e14 {
		r.Fatalf("the copy continues at revision %d, and clients have seen %d", put.Header.Revision, seen)
	}
	if got := r.nextOf(c.Watch(r.ctx, "promoted", clientv3.WithRev(seen+1))); !errors.Is(got.Err(), rpctypes.ErrCompacted) {
		r.Errorf("a resumed watch got %v", got)
	}
}

func TestForcedPromotionPassesARestoreOfTheSource(t *testing.T) {
	for _, when := range []string{"halted", "stopped before"} {
		t.Run(when, func(t *testing.T) {
			r := newRig(t)
			source, s := r.oldSource(), r.hawser(1, nil)
			s.follow(source.settings())
			var seen int64
			if when == "halted" {
				seen = source.restore()
				s.awaitPhase(phaseHalted)
			}
			r.must(s.admin.StopFollowing(r.ctx, &adminpb.StopFollowingRequest{}))
			if when != "halted" {
				seen = source.restore()
			}
			source.Kill()
			r.must(s.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true}))
			r.wantContinuesAbove(s.Client, seen)
		})
	}
}

func TestForcedPromotionOfATenantPassesARestoreOfTheSource(t *testing.T) {
	r := newRig(t)
	source, a := r.oldSource(), r.arrival(1, nil)
	r.must(nil, a.start(source.settings(), false))
	a.awaitRevision(r.write(source.Client(), 1, 5))
	seen := source.restore()
	r.must(a.force())
	r.wantContinuesAbove(a.user, seen)
}

// The tenant's bump raises the revision of all its neighbours.
func TestRestorePassesTheForcedPromotionOfATenant(t *testing.T) {
	r := newRig(t)
	source, a := r.oldSource(), r.arrival(1, nil)
	cfg := node.RestoreConfig{Config: config.Config{DataDir: r.TempDir()}}
	cfg.BumpAtStart = true
	r.must(testcluster.RestoreBackup(r.ctx, r.backUp(a.root), cfg))
	r.must(nil, a.start(source.settings(), false))
	a.awaitRevision(r.write(source.Client(), 1, 5))
	source.Kill()
	r.must(a.force())
	lost, err := a.root.Put(r.ctx, "k", "lost")
	r.must(lost, err)
	restored := testcluster.Start(r, testcluster.Options{Configure: func(c *config.Config) { c.DataDir = cfg.DataDir }})
	r.wantContinuesAbove(a.as("root", restored.Inside().ClientAddr()), lost.Header.Revision)
}
