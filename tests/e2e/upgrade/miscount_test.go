package upgrade

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const miscountedKeys = 6000

// miscount is a cluster that gets the calls which stopped releases up to 0.5.0: ascending puts with
// a page between them, and a delete of all these keys. testdata/NAME.zip has the directories that
// such a release has left, and testdata/NAME.txt the revision before the delete.
type miscount struct {
	fixture
	// split, unless empty, is a key at which the range splits after the page.
	split string
}

var miscounts = []miscount{
	{fixture{commit: "23f513a", nodes: 3}, ""},
	{fixture{commit: "e0529a7", nodes: 1}, ""},
	{fixture{commit: "e0529a7", nodes: 3}, ""},
	{fixture{commit: "e0529a7", nodes: 3}, "k/08"},
}

func (m miscount) name() string {
	if m.split != "" {
		return m.fixture.name() + "-miscount-split"
	}
	return m.fixture.name() + "-miscount"
}

func (m miscount) file(ext string) string { return filepath.Join("testdata", m.name()+ext) }

// provoke makes the calls. It returns the revision before the delete, and whether the answer to the
// delete has the number of its keys.
func (m miscount) provoke(t *testing.T, s *servers) (before int64, countedRight bool) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c := connect(t, "", "", s.endpoints[0])
	fill := func(from, to int) {
		for ; from < to; from += 100 {
			var puts []clientv3.Op
			for i := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("k/%04d", from+i), "v"))
			}
			resp, err := c.Txn(ctx).Then(puts...).Commit()
			check(t, err)
			before = resp.Header.Revision
		}
	}
	must(t)(c.Put(ctx, "a", "kept"))
	fill(0, 500)
	for _, endpoint := range s.endpoints {
		must(t)(connect(t, "", "", endpoint).Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithLimit(1)))
	}
	if m.split != "" {
		must(t)(adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(m.split)}}))
	}
	fill(500, miscountedKeys)
	deleted, err := c.Delete(ctx, "k/", clientv3.WithPrefix()) // a release may stop before it answers
	return before, err == nil && deleted.Deleted == miscountedKeys
}

// awaitAlarms waits for a number of alarms.
func awaitAlarms(t *testing.T, s *servers, n int) {
	c := connect(t, "", "", s.endpoints[0])
	testcluster.Wait(t, func() string { return fmt.Sprint(n, " alarms") }, func() bool {
		resp, err := c.AlarmList(t.Context())
		return err == nil && len(resp.Alarms) == n
	})
}

// verifyDelete checks that every member is healthy, takes writes, and has carried out the delete.
func verifyDelete(t *testing.T, s *servers, before int64) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	awaitAlarms(t, s, 0)
	for _, endpoint := range s.endpoints {
		c := connect(t, "", "", endpoint)
		events := c.Watch(ctx, "k/", clientv3.WithPrefix(), clientv3.WithRev(before+1))
		if resp, _ := deadline.ReceiveOK(t, events); len(resp.Events) != miscountedKeys {
			t.Errorf("%s has %d events of the delete: %v", endpoint, len(resp.Events), resp.Err())
		}
		must(t)(c.Put(ctx, "z", endpoint))
		left, err := c.Get(ctx, "a", clientv3.WithFromKey(), clientv3.WithLimit(1))
		if check(t, err); left.Count != 2 || string(left.Kvs[0].Value) != "kept" {
			t.Errorf("%s has %d keys from %v on, want a and z", endpoint, left.Count, left.Kvs)
		}
		testcluster.Wait(t, func() string { return endpoint + " to be healthy" }, func() bool {
			resp, err := http.Get(endpoint + "/health")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
}

func TestDeleteAfterAPageAndAscendingPuts(t *testing.T) {
	t.Parallel()
	m := miscount{fixture: fixture{nodes: 3}}
	s := m.start(t, compat.ShippedBinary(t), testcluster.Dir(t))
	before, countedRight := m.provoke(t, s)
	if !countedRight {
		t.Error("the delete has failed, or has not counted its keys")
	}
	verifyDelete(t, s, before)
}

func TestUpgradeRescuesAClusterThatAWrongCountStopped(t *testing.T) {
	for _, m := range miscounts {
		t.Run(m.name(), func(t *testing.T) {
			text, err := os.ReadFile(m.file(".txt"))
			check(t, err)
			before, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
			check(t, err)
			verifyDelete(t, m.start(t, compat.ShippedBinary(t), unpack(t, m.file(".zip"))), before)
		})
	}
}

// TestWriteMiscountFixtures writes the fixtures that are missing. Existing ones are never rewritten.
func TestWriteMiscountFixtures(t *testing.T) {
	for _, m := range miscounts {
		if _, err := os.Stat(m.file(".zip")); err == nil {
			continue
		}
		dir := testcluster.Dir(t)
		s := m.start(t, releasedBinary(t, m.commit), dir)
		before, countedRight := m.provoke(t, s)
		if countedRight {
			t.Fatalf("%s has counted right, as it may on a busy machine; run the test again", m.name())
		}
		awaitAlarms(t, s, m.nodes)
		if _, err := connect(t, "", "", s.endpoints[0]).Get(t.Context(), "k/5999"); !errors.Is(err, rpctypes.ErrCorrupt) {
			t.Fatalf("the release has not stopped: %v", err)
		}
		s.stop(syscall.SIGKILL)
		pack(t, dir, m.file(".zip"))
		check(t, os.WriteFile(m.file(".txt"), fmt.Appendln(nil, before), 0o644))
	}
}
