package integration

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestUnreadSpilledResponsesHoldNoMemory(t *testing.T) {
	options := withSmallResponseBudget()
	options.TuneServer = nil
	n := startForTenants(t, options)
	heavy := n.addTenant("a", "/a/")
	putMegabytes(t, heavy, "k", 14)
	conn := narrowConn(t, n.Node)
	for range 4 {
		stream, err := conn.NewStream(withToken(t, heavy), &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
		must(t)(stream, err)
		must(t)(nil, stream.SendMsg(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}))
		must(t)(stream.Header())
	}
	if held, _ := n.Inside().Core().Router.Responses().Held(); held != 0 {
		t.Errorf("%d bytes of memory are held", held)
	}
	wantServed(t, n.addTenant("b", "/b/"), 14)
	conn.Close()
	awaitNoScratchFiles(t, n.Node)
}

func overHTTP(t *testing.T, n *testcluster.Node, method, path, token, body string) []byte {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.Inside().ClientAddr()+path, strings.NewReader(body))
	must(t)(request, err)
	request.Header.Set("Authorization", token)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	must(t)(response, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t)(text, err)
	return text
}

func awaitNoScratchFiles(t *testing.T, n *testcluster.Node) {
	t.Helper()
	testcluster.Wait(t, func() string { return "the release of all scratch files" }, func() bool {
		return strings.Contains(string(overHTTP(t, n, http.MethodGet, "/metrics", "", "")), "\nhawser_responses_spilled_bytes 0\n")
	})
}

func TestATenantGetsWholeListsWithoutScratchSpace(t *testing.T) {
	const keys = 18
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), TuneServer: withoutScratch, Configure: func(c *config.Config) {
		c.BcryptCost = 4
		c.MaxResponseBytes = 16 << 20
	}})
	c := n.addTenant("a", "/a/")
	putMegabytes(t, c, "k", keys)
	putMegabytes(t, n.addTenant("b", "/b/"), "k", 1)
	wantAll := func(what string, page *pb.RangeResponse) {
		t.Helper()
		if len(page.Kvs) != keys || page.More || string(page.Kvs[keys-1].Key) != "k9" || len(page.Kvs[keys-1].Value) != 1<<20 {
			t.Errorf("%s: %d keys, more %t, or the wrong last one", what, len(page.Kvs), page.More)
		}
	}
	page, err := c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithLimit(keys+1))
	must(t)(page, err)
	wantAll("gRPC", (*pb.RangeResponse)(page))

	login, err := c.Authenticate(t.Context(), c.Username, c.Password)
	must(t)(login, err)
	asJSON := new(pb.RangeResponse)
	must(t)(nil, protojson.Unmarshal(overHTTP(t, n.Node, http.MethodPost, "/v3/kv/range", login.Token, `{"key": "aw==", "range_end": "bA==", "limit": 100}`), asJSON))
	wantAll("the JSON gateway", asJSON)
}

func TestATenantGetsWholeResponsesBeyondTheBudget(t *testing.T) {
	const keys = 18
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Configure: func(c *config.Config) {
		c.BcryptCost = 4
		c.MaxResponseBytes = 16 << 20
	}})
	c := n.addTenant("a", "/a/")
	ctx := t.Context()
	lease, err := c.Grant(ctx, 3600)
	must(t)(lease, err)
	value := strings.Repeat("v", 1<<20)
	var gets, rewrites []clientv3.Op
	for i := range keys {
		key := fmt.Sprintf("k%02d", i)
		must(t)(c.Put(ctx, key, value, clientv3.WithLease(lease.ID)))
		gets = append(gets, clientv3.OpGet(key))
		rewrites = append(rewrites, clientv3.OpPut(key, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease()))
	}
	wantAll := func(what string, kvs []*mvccpb.KeyValue) {
		t.Helper()
		if len(kvs) != keys {
			t.Fatalf("%s: %d keys", what, len(kvs))
		}
		for i, kv := range kvs {
			if string(kv.Key) != fmt.Sprintf("k%02d", i) || string(kv.Value) != value || kv.Lease != int64(lease.ID) {
				t.Fatalf("%s: row %d is %q with %d bytes and lease %x", what, i, kv.Key, len(kv.Value), kv.Lease)
			}
		}
	}

	kv := pb.NewKVClient(c.ActiveConnection())
	anySize := grpc.MaxCallRecvMsgSize(math.MaxInt32)
	page, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: keys + 1}, anySize, grpc.UseCompressor("gzip"))
	must(t)(page, err)
	wantAll("a page", page.Kvs)

	stream, err := kv.RangeStream(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), SortTarget: pb.RangeRequest_MOD}, anySize)
	var rows []*mvccpb.KeyValue
	for err == nil {
		var chunk *pb.RangeStreamResponse
		chunk, err = stream.Recv()
		rows = append(rows, chunk.GetRangeResponse().GetKvs()...)
	}
	wantAll(fmt.Sprint("a sorted stream that ended with ", err), rows)

	txn, err := c.Txn(ctx).Then(gets...).Commit()
	must(t)(txn, err)
	rows = nil
	for _, r := range txn.Responses {
		rows = append(rows, r.GetResponseRange().Kvs...)
	}
	wantAll("a transaction", rows)

	login, err := c.Authenticate(ctx, c.Username, c.Password)
	must(t)(login, err)
	must(t)(nil, protojson.Unmarshal(overHTTP(t, n.Node, http.MethodPost, "/v3/kv/range", login.Token, `{"key": "aw==", "range_end": "bA=="}`), page))
	wantAll("the JSON gateway", page.Kvs)

	live := c.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, live)
	txn, err = c.Txn(ctx).Then(rewrites...).Commit()
	must(t)(txn, err)
	wantEvents := func(what string, events clientv3.WatchChan, row func(*mvccpb.Event) *mvccpb.KeyValue) {
		t.Helper()
		var rows []*mvccpb.KeyValue
		for _, e := range deadline.Receive(t, events).Events {
			rows = append(rows, row(e))
		}
		wantAll(what, rows)
	}
	wantEvents("live events", live, (*mvccpb.Event).GetKv)
	wantEvents("past events", c.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithRev(txn.Header.Revision)), (*mvccpb.Event).GetKv)

	deleted, err := c.Delete(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV())
	must(t)(deleted, err)
	wantAll("a delete", deleted.PrevKvs)
	wantEvents("previous values", c.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(deleted.Header.Revision)), (*mvccpb.Event).GetPrevKv)

	awaitNoScratchFiles(t, n.Node)
}
