package s3

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/s3server"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestScheduled needs a real server, and waits for a lock to expire and for retries to end.
func TestScheduled(t *testing.T) {
	runAll(t, s3server.Start(t), map[string]func(place){"disasters": disasters})
}

// backupStatus is a part of `hawser cluster status -o json`.
type backupStatus struct {
	LastSuccess time.Time `json:"last_success"`
	Revision    int64
	File, Error string
	NodeID      uint64 `json:"node_id"`
}

func (p place) hawser(m *processes.Member, args ...string) ([]byte, error) {
	return exec.CommandContext(deadline.Context(p), compat.HawserBinary(p), append(args, "--endpoints", m.Client)...).Output()
}

// awaitStatus returns the first status that holds, and the name of its node.
func (p place) awaitStatus(m *processes.Member, what string, holds func(backupStatus) bool) (_ backupStatus, writer string) {
	p.Helper()
	var status struct {
		Backup backupStatus
		Nodes  []struct {
			ID   uint64
			Name string
		}
	}
	var next time.Time
	testcluster.Wait(p, func() string { return fmt.Sprintf("%s: %+v", what, status) }, func() bool {
		if time.Now().Before(next) {
			return false
		}
		out, err := p.hawser(m, "cluster", "status", "-o", "json")
		if next = time.Now().Add(200 * time.Millisecond); strings.Contains(string(out), s3server.SecretKey) {
			p.Errorf("the status has the secret: %s", out)
		}
		return err == nil && json.Unmarshal(out, &status) == nil && holds(status.Backup)
	})
	for _, n := range status.Nodes {
		if n.ID == status.Backup.NodeID {
			writer = n.Name
		}
	}
	return status.Backup, writer
}

// load puts new keys, and compacts as Kubernetes does, but far more often than backups are taken.
type load struct {
	mu    sync.Mutex
	acked []ackedPut
	// stop returns when acked is final.
	stop func()
}

type ackedPut struct {
	key      string
	revision int64
	at       time.Time
}

func startLoad(t *testing.T, c *clientv3.Client) *load {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	l := &load{stop: func() { cancel(); running.Wait() }}
	t.Cleanup(l.stop)
	running.Go(func() {
		pace := time.NewTicker(5 * time.Millisecond)
		defer pace.Stop()
		for i := 0; ctx.Err() == nil; i++ {
			<-pace.C
			key := fmt.Sprintf("/load/%07d", i)
			put, err := c.Put(ctx, key, key)
			if err != nil {
				continue
			}
			l.mu.Lock()
			l.acked = append(l.acked, ackedPut{key, put.Header.Revision, time.Now()})
			l.mu.Unlock()
			if i%50 == 49 {
				_, _ = c.Compact(ctx, put.Header.Revision) // A node may be down.
			}
		}
	})
	return l
}

// after waits for n more puts, and returns the last one's revision.
func (l *load) after(t *testing.T, n int) (revision int64) {
	count := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.acked) > 0 {
			revision = l.acked[len(l.acked)-1].revision
		}
		return len(l.acked)
	}
	want := count() + n
	testcluster.Wait(t, func() string { return "more puts" }, func() bool { return count() >= want })
	return revision
}

func disasters(p place) {
	recipient, identity := p.newKey()
	// Both clusters have the same flags, as with one pod template.
	start := func() *processes.Cluster {
		return processes.Run(p, processes.Options{Binary: compat.HawserBinary(p), Dir: testcluster.Dir(p), Flags: []string{
			"--backup-allowed-urls", p.url, "--restore-from", p.url, "--restore-allow-empty", "--restore-identity-file", identity,
		}})
	}
	old := start()
	asked := old.Members[0]
	l := startLoad(p.T, old.Client(p))
	covered := func(what string) (backupStatus, string) {
		p.Helper()
		revision := l.after(p.T, 100)
		return p.awaitStatus(asked, what, func(s backupStatus) bool { return s.Revision >= revision && s.Error == "" })
	}
	must(p.hawser(asked, "cluster", "set", "backup-url="+p.url, "backup-interval=1s", "backup-recipients="+recipient))(p)
	first, writer := covered("the first backups")

	// The writer dies.
	i := slices.IndexFunc(old.Members, func(m *processes.Member) bool { return m.Name == writer })
	old.Members[i].Kill()
	asked = old.Members[(i+1)%3]
	if _, successor := covered("a backup by another node"); successor == writer {
		p.Errorf("the dead node %s is still the writer", writer)
	}
	check(p, old.Members[i].Start())

	// The store has an outage, and clients go on.
	p.server.SetDown(true)
	l.after(p.T, 100)
	p.awaitStatus(asked, "the outage", func(s backupStatus) bool {
		return strings.Contains(s.Error, "unavailable") && s.Revision >= first.Revision
	})
	metrics := must(http.Get(asked.ClientURL() + "/metrics"))(p)
	defer metrics.Body.Close()
	if text := string(must(io.ReadAll(metrics.Body))(p)); !strings.Contains(text, "\nhawser_backup_failing 1\n") {
		p.Error("the metrics do not show the outage")
	}
	p.server.SetDown(false)
	covered("a backup after the outage")

	// Everything but the bucket is destroyed.
	reported, _ := covered("a backup before the disaster")
	l.after(p.T, 30)
	old.Close()
	l.stop()
	for _, m := range old.Members {
		if strings.Contains(m.Log(1<<30), s3server.SecretKey) {
			p.Errorf("the log of %s has the secret", m.Name)
		}
		check(p, m.Wipe())
	}
	catalog := must(p.location().List())(p)
	last := must(catalog.Find(archive.Selector{}))(p).File()
	if len(catalog.Backups) != 1 || last.Revision < reported.Revision {
		p.Errorf("%d backups end with revision %d; want one, despite all compactions, that reaches %d", len(catalog.Backups), last.Revision, reported.Revision)
	}

	restored := start()
	got := must(restored.Client(p).Get(p.Context(), "/load/", clientv3.WithPrefix()))(p)
	revisions := make(map[string]int64)
	for _, kv := range got.Kvs {
		revisions[string(kv.Key)] = kv.ModRevision
	}
	lost := 0
	for _, put := range l.acked {
		switch found := revisions[put.key]; {
		case put.revision <= last.Revision && found == put.revision:
		case put.revision > last.Revision && found == 0 && put.at.After(reported.LastSuccess):
			lost++
		default:
			p.Fatalf("%+v is restored at revision %d; the backup has revision %d, and one began at %v", put, found, last.Revision, reported.LastSuccess)
		}
	}
	p.Logf("lost %d of %d puts, from the %v after the last file", lost, len(l.acked), l.acked[len(l.acked)-1].at.Sub(last.Time))
	if newest := l.acked[len(l.acked)-1].revision; got.Header.Revision <= newest {
		p.Errorf("the new cluster is at revision %d, and a client has seen %d", got.Header.Revision, newest)
	}

	_, writer = p.awaitStatus(restored.Members[0], "the new cluster's backup", func(s backupStatus) bool { return s.Revision >= got.Header.Revision })
	catalog = must(p.location().List())(p)
	if len(catalog.Backups) != 2 || catalog.Backups[0].Last().Name() != last.Name() || catalog.Backups[1].Last().ClusterID != got.Header.ClusterId {
		p.Errorf("the new cluster's backup does not follow the old one's: %d backups", len(catalog.Backups))
	}
	if _, err := catalog.Newest(); !errors.Is(err, archive.ErrAmbiguous) {
		p.Errorf("choosing between the two clusters: %v", err)
	}

	// An outage does not keep the writer from stopping.
	p.server.SetDown(true)
	i = slices.IndexFunc(restored.Members, func(m *processes.Member) bool { return m.Name == writer })
	check(p, restored.Members[i].Terminate(deadline.Context(p)))
}
