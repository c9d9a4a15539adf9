package schedule

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/memstore"
)

const (
	interval = time.Minute
	// firstUnrelated is the lowest ID of a cluster that began empty. The others were restored.
	firstUnrelated = 100
)

// emptyCluster has no keys, on a fake clock. Its one node is the sequencer's while it leads.
type emptyCluster struct {
	id       uint64
	progress ScheduleProgress
	follows  atomic.Bool
	interval atomic.Int64
	// cutOff keeps it from the bucket, and deaf makes its reports get lost.
	cutOff, deaf atomic.Bool
	// listed counts the files in all its listings.
	listed atomic.Int64
	// ahead is how far its date is ahead of the fake clock.
	ahead atomic.Int64
}

func (c *emptyCluster) date(now time.Time) time.Time {
	return now.Round(0).Add(time.Duration(c.ahead.Load()))
}

type countingStore struct {
	archive.Store
	listed *atomic.Int64
}

func (s countingStore) List(text string) ([]archive.Object, error) {
	objects, err := s.Store.List(text)
	s.listed.Add(int64(len(objects)))
	return objects, err
}

func startEmptyCluster(t *testing.T, id uint64, bucket *memstore.Bucket) *emptyCluster {
	return startEmptyClusterEvery(t, id, bucket, interval)
}

func startEmptyClusterEvery(t *testing.T, id uint64, bucket *memstore.Bucket, interval time.Duration) *emptyCluster {
	c, g := &emptyCluster{id: id}, background.NewGroup(background.System{})
	t.Cleanup(func() { g.Stop(); g.Wait() })
	c.interval.Store(int64(interval))
	store := bucket.Store(func(string, string) error {
		if c.cutOff.Load() {
			return archive.ErrUnavailable
		}
		return nil
	})
	Scheduler{
		NodeID: 1, Progress: &c.progress, Leads: func() bool { return !c.follows.Load() }, Date: c.date, Logger: zap.NewNop(),
		Holds: tenancy.NewHoldCopy(tenancy.HoldConfig{Possible: func() bool { return false }}), HighestFloor: func() int64 { return -1 }, SpaceIsShort: func() bool { return false },
		Policy: func() placementpb.BackupPolicy {
			return placementpb.BackupPolicy{URL: "s3://bucket", Interval: time.Duration(c.interval.Load()), FullInterval: time.Hour, Retention: 2 * time.Hour}
		},
		Access: ScheduleAccess{Connect: func(_ *background.Task, use func(online.Cluster, archive.Opener) error) error {
			return use(online.Cluster{Conn: c, Timeout: time.Minute}, func(context.Context, string) (archive.Store, error) {
				return countingStore{store, &c.listed}, nil
			})
		}},
		Report: func(r *placementpb.BackupReport) {
			if !c.deaf.Load() {
				c.progress.Cut(&placementpb.Cut{Backup: c.progress.State().After(r, 1)})
			}
		},
	}.Start(g)
	c.progress.Cut(&placementpb.Cut{Nodes: &placementpb.NodeList{}})
	return c
}

func (c *emptyCluster) Invoke(_ context.Context, _ string, _, out any, _ ...grpc.CallOption) error {
	if info, ok := out.(*adminpb.ServerInfoResponse); ok {
		info.ClusterId = c.id
	}
	if past, ok := out.(*adminpb.DescribePastResponse); ok {
		first := clock.Mark{UnixMs: int64(c.id), Revision: 2}
		if c.id >= firstUnrelated {
			first.Revision = 1
		}
		past.Marks = clock.Marks{first}.Encode()
	}
	return nil
}

func (c *emptyCluster) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return &headerStream{header: &adminpb.BackupHeader{ClusterId: c.id, Revision: 1, Compacted: -1, UnixNanos: c.date(time.Now()).UnixNano()}}, nil
}

type headerStream struct {
	grpc.ClientStream
	header *adminpb.BackupHeader
}

func (*headerStream) SendMsg(any) error { return nil }
func (*headerStream) CloseSend() error  { return nil }

func (s *headerStream) RecvMsg(m any) error {
	if s.header == nil {
		return io.EOF
	}
	m.(*adminpb.BackupResponse).Header, s.header = s.header, nil
	return nil
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func catalogOf(t *testing.T, bucket *memstore.Bucket) []*archive.Backup {
	t.Helper()
	catalog, err := archive.Location{Store: bucket.Store(nil)}.List()
	if err != nil {
		t.Fatal(err)
	}
	return catalog.Backups
}

func TestEachIntervalHasAFileAndRetentionBoundsThem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		c := startEmptyCluster(t, 1, bucket)
		pass(5*time.Hour + interval/2)
		// A new term keeps the rhythm, and a lost report is repeated.
		c.follows.Store(true)
		pass(5 * time.Second)
		c.follows.Store(false)
		c.deaf.Store(true)
		pass(interval)
		c.deaf.Store(false)
		pass(2 * poll)

		backups := catalogOf(t, bucket)
		previous := backups[0].Files[0]
		if reach := time.Since(previous.Time); reach < 2*time.Hour || len(backups) > 4 {
			t.Errorf("%d backups reach back %v", len(backups), reach)
		}
		for _, b := range backups {
			for _, f := range b.Files {
				if gap := f.Time.Sub(previous.Time).Round(time.Second); f != previous && gap != interval {
					t.Errorf("%s follows %s after %v", f.Name(), previous.Name(), gap)
				}
				previous = f
			}
		}
		if s := c.progress.State(); s.File != previous.Name() || s.Age(time.Now()) > interval {
			t.Errorf("the state is %v, and the last file %s", s, previous.Name())
		}
	})
}

func TestCorruptBackupKeepsItsPredecessor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		c := startEmptyCluster(t, 1, bucket)
		pass(90 * time.Minute)
		backups := catalogOf(t, bucket)
		name := backups[1].Files[0].Name()
		content := bucket.Get(name)
		content[len(content)-1] ^= 1
		bucket.Set(name, content)
		pass(135 * time.Minute)
		if got := catalogOf(t, bucket)[0].ID; got != backups[0].ID || !strings.Contains(c.progress.State().Error, "cannot remove") {
			t.Errorf("the oldest backup is %s, and the state %v", got, c.progress.State())
		}
		pass(2 * time.Hour)
		if got := catalogOf(t, bucket)[0].ID; got <= backups[1].ID || c.progress.State().Error != "" {
			t.Errorf("once a good backup is old enough, the oldest is %s, and the state %v", got, c.progress.State())
		}
	})
}

func TestMissingIncrementStartsAFullBackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		startEmptyCluster(t, 1, bucket)
		pass(5*interval + interval/2)
		bucket.Set(catalogOf(t, bucket)[0].Files[2].Name(), nil)
		pass(interval)
		if backups := catalogOf(t, bucket); len(backups) != 2 || backups[1].Problem != nil {
			t.Errorf("the bucket has %v", bucket.Names())
		}
	})
}

func TestOneOfTwoClustersWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		bucket.Set("stray.hbk", []byte("listed last"))
		clusters := []*emptyCluster{startEmptyCluster(t, 1, bucket), nil}
		pass(interval / 3)
		clusters[1] = startEmptyCluster(t, 2, bucket)
		want := func(when string, writer int, backups int) {
			t.Helper()
			all := catalogOf(t, bucket)
			if last := all[len(all)-1].Last(); last.ClusterID != clusters[writer].id || len(all) != backups || clusters[1-writer].progress.State().Error == "" {
				t.Fatalf("%s: %d backups, the last of cluster %d; the other cluster reports %v", when, len(all), last.ClusterID, clusters[1-writer].progress.State())
			}
		}
		pass(10 * interval)
		want("both run", 0, 1)

		for _, c := range clusters {
			c.cutOff.Store(true)
		}
		pass(10 * interval)
		clusters[1].cutOff.Store(false)
		pass(interval + interval/2)
		clusters[0].cutOff.Store(false)
		pass(10 * interval)
		want("after an outage of the store", 0, 1)

		clusters[0].cutOff.Store(true)
		pass((quietIntervals + 2) * interval)
		want("the first cluster is gone", 1, 2)
		clusters[0].cutOff.Store(false)
		pass(10 * interval)
		want("the first cluster has returned", 1, 2)
	})
}

func TestClusterThatBeganEmptyWaitsUntilTheLocationIsCleared(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		gone := startEmptyCluster(t, 1, bucket)
		pass(interval / 2)
		gone.cutOff.Store(true)
		empty, files := startEmptyCluster(t, firstUnrelated, bucket), bucket.Names()
		pass(100 * interval)
		if s := empty.progress.State(); !slices.Equal(bucket.Names(), files) || !strings.Contains(s.Error, "--take-over") {
			t.Fatalf("the bucket has %v, and the state is %v", bucket.Names(), s)
		}
		bucket.Set(files[0], nil)
		pass(2 * interval)
		if s := empty.progress.State(); s.Error != "" || s.File == "" {
			t.Errorf("in the empty bucket, the state is %v", s)
		}
	})
}

func TestCopyLeavesTheLocationToALiveCluster(t *testing.T) {
	for name, c := range map[string]struct {
		// The original has written files, of which the last ones are corrupt.
		files, corrupt int
		interval       time.Duration
	}{
		"shorter interval":    {3, 0, interval / 10},
		"corrupt newest file": {3, 1, interval / 10},
		"no readable file":    {1, 1, interval},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				bucket := memstore.New(time.Now)
				original := startEmptyCluster(t, 1, bucket)
				pass(time.Duration(c.files)*interval - interval*3/4)
				for _, f := range catalogOf(t, bucket)[0].Files[c.files-c.corrupt:] {
					bucket.Set(f.Name(), []byte("corrupt"))
				}
				startEmptyClusterEvery(t, 2, bucket, c.interval)
				copied := func() bool {
					return slices.ContainsFunc(catalogOf(t, bucket), func(b *archive.Backup) bool { return len(b.Files) > 0 && b.Last().ClusterID == 2 })
				}
				if pass(10 * interval); copied() || original.progress.State().Age(time.Now()) > interval {
					t.Fatalf("the bucket has %v, and the original reports %v", bucket.Names(), original.progress.State())
				}
				original.cutOff.Store(true)
				if pass((quietIntervals + 3) * interval); !copied() {
					t.Error("the copy did not take the location over once the original was gone")
				}
			})
		})
	}
}

func TestCopyLeavesTheLocationToAClusterThatChangesItsRhythm(t *testing.T) {
	byHand := func(add func(online.Cluster, *archive.Dir, *archive.Head) (*archive.Head, error)) func(*emptyCluster, *memstore.Bucket) error {
		return func(c *emptyCluster, bucket *memstore.Bucket) error {
			dir, err := archive.Location{Store: bucket.Store(nil)}.Lock()
			if err != nil {
				return err
			}
			defer dir.Close()
			head, err := dir.Head()
			if err == nil {
				_, err = add(online.Cluster{Conn: c, Timeout: time.Minute}, dir, head)
			}
			return err
		}
	}
	for name, change := range map[string]func(*emptyCluster, *memstore.Bucket) error{
		"longer interval": func(c *emptyCluster, _ *memstore.Bucket) error {
			c.interval.Store(int64(10 * interval))
			return nil
		},
		"longer interval and a new writer": func(c *emptyCluster, _ *memstore.Bucket) error {
			c.follows.Store(true)
			pass(2 * poll)
			c.interval.Store(int64(10 * interval))
			c.follows.Store(false)
			return nil
		},
		"increment by hand": byHand(func(c online.Cluster, dir *archive.Dir, head *archive.Head) (*archive.Head, error) {
			return c.AddIncrement(context.Background(), dir, head)
		}),
		"full backup by hand": byHand(func(c online.Cluster, dir *archive.Dir, head *archive.Head) (*archive.Head, error) {
			return c.AddFull(context.Background(), dir, online.Succession{Previous: &head.File.Summary}, time.Minute)
		}),
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				bucket := memstore.New(time.Now)
				original := startEmptyCluster(t, 1, bucket)
				pass(interval / 4)
				if err := change(original, bucket); err != nil {
					t.Fatal(err)
				}
				startEmptyClusterEvery(t, 2, bucket, interval/10)
				pass(25 * interval)
				if slices.ContainsFunc(catalogOf(t, bucket), func(b *archive.Backup) bool { return b.Last().ClusterID == 2 }) {
					t.Errorf("the copy took the location over: %v", bucket.Names())
				}
			})
		})
	}
}

func TestOwnUnreadableBackupIsReplacedAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		startEmptyCluster(t, 1, bucket)
		pass(interval / 2)
		bucket.Set(catalogOf(t, bucket)[0].Files[0].Name(), []byte("corrupt"))
		pass(interval)
		bucket.Set(catalogOf(t, bucket)[0].ID+"-000000001.hbk", nil)
		bucket.Set(catalogOf(t, bucket)[0].ID+"-000000005.hbk", []byte("corrupt"))
		pass(interval)
		if backups := catalogOf(t, bucket); len(backups) != 2 || backups[1].Problem != nil {
			t.Errorf("the bucket has %v", bucket.Names())
		}
	})
}

func TestFullBackupByHandEndsTheWaitForAnotherCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		gone := startEmptyClusterEvery(t, 1, bucket, time.Hour)
		pass(interval)
		gone.cutOff.Store(true)
		restored := startEmptyCluster(t, 2, bucket)
		pass(10 * interval)
		dir, err := archive.Location{Store: bucket.Store(nil)}.Lock()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := (online.Cluster{Conn: restored, Timeout: time.Minute}).AddFull(t.Context(), dir, online.Succession{}, time.Minute); err != nil {
			t.Fatal(err)
		}
		_ = dir.Close()
		pass(interval)
		if backups, s := catalogOf(t, bucket), restored.progress.State(); len(backups) != 2 || s.File != backups[1].Last().Name() || !strings.HasPrefix(s.Error, "a restore would refuse") {
			t.Errorf("the bucket has %v, and the state is %v", bucket.Names(), s)
		}
	})
}

func TestTheStateHasAnErrorWhileARestoreWouldRefuse(t *testing.T) {
	for name, arrive := range map[string]func(*testing.T, *memstore.Bucket) *emptyCluster{
		"a restored cluster": func(t *testing.T, bucket *memstore.Bucket) *emptyCluster {
			gone := startEmptyCluster(t, 1, bucket)
			pass(interval / 2)
			gone.cutOff.Store(true)
			return startEmptyCluster(t, 2, bucket)
		},
		"older backups of another cluster are copied in": func(t *testing.T, bucket *memstore.Bucket) *emptyCluster {
			elsewhere := memstore.New(time.Now)
			other, c := startEmptyCluster(t, 1, elsewhere), startEmptyCluster(t, 2, bucket)
			pass(interval / 2)
			other.cutOff.Store(true)
			pass(time.Hour + interval) // The number of its newest backup is now above the other's.
			for _, name := range elsewhere.Names() {
				bucket.Set(name, elsewhere.Get(name))
			}
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				bucket := memstore.New(time.Now)
				c := arrive(t, bucket)
				want := func(when string, refuses bool) {
					t.Helper()
					_, err := archive.Location{Store: bucket.Store(nil)}.Find(archive.Selector{})
					s := c.progress.State()
					if errors.Is(err, archive.ErrAmbiguous) != refuses || strings.Contains(s.Error, "--take-over") != refuses || s.Age(time.Now()) > interval {
						t.Fatalf("%s: a restore gives %v, and the state is %v", when, err, s)
					}
				}
				pass(13 * interval)
				want("at first", true)
				c.follows.Store(true)
				pass(5 * time.Second)
				c.follows.Store(false)
				for range 4 * 60 {
					pass(interval)
					want("with a new writer, through full backups and prunings", true)
				}
				for _, b := range catalogOf(t, bucket) {
					for _, f := range b.Files {
						if f.ClusterID != c.id {
							bucket.Set(f.Name(), nil)
						}
					}
				}
				pass(interval)
				want("without the other cluster's backups", false)
			})
		})
	}
}

func TestAnIncrementListsOnlyItsOwnBackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bucket := memstore.New(time.Now)
		c := startEmptyCluster(t, 1, bucket)
		pass(2*time.Hour + 10*interval + interval/2)
		backups, before := catalogOf(t, bucket), c.listed.Load()
		pass(interval)
		if listed, own := c.listed.Load()-before, len(backups[len(backups)-1].Files); len(backups) < 3 || listed != int64(own) {
			t.Errorf("listed %d files; the last of %d backups has %d", listed, len(backups), own)
		}
	})
}
