package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// meteredConn counts the bytes that its calls receive. They must not be concurrent.
type meteredConn struct {
	*grpc.ClientConn
	total, mostOfOneCall int
	// timeouts has, by method, how many more calls time out.
	timeouts map[string]int
}

type meteredStream struct {
	grpc.ClientStream
	conn  *meteredConn
	bytes int
}

func (s *meteredStream) count(message any) {
	size := proto.Size(message.(proto.Message))
	s.bytes += size
	s.conn.total += size
	s.conn.mostOfOneCall = max(s.conn.mostOfOneCall, s.bytes)
}

func (s *meteredStream) RecvMsg(message any) error {
	defer s.count(message)
	return s.ClientStream.RecvMsg(message)
}

func (c *meteredConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConn.NewStream(ctx, desc, method, append(opts, grpc.MaxCallRecvMsgSize(1<<30))...)
	return &meteredStream{ClientStream: stream, conn: c}, err
}

func (c *meteredConn) Invoke(ctx context.Context, method string, request, reply any, opts ...grpc.CallOption) error {
	if c.timeouts[method] > 0 {
		c.timeouts[method]--
		return status.Error(codes.DeadlineExceeded, "timed out")
	}
	defer (&meteredStream{conn: c}).count(reply)
	return c.ClientConn.Invoke(ctx, method, request, reply, append(opts, grpc.MaxCallRecvMsgSize(1<<30))...)
}

func (r *undoRig) meteredSource(keys past.Selector) (*past.Source, *meteredConn) {
	conn := &meteredConn{ClientConn: r.client.ActiveConnection()}
	source, err := past.Open(r.t.Context(), past.Config{
		Conn: conn, Timeout: 2 * time.Minute, Keys: past.Keys{Selectors: []past.Selector{keys}}, Space: scratch.Temporary(r.t.TempDir()),
		Progress: func(backup.Stage, float64) {}, Warn: func(string) {},
	})
	r.check(source, err)
	return source, conn
}

// meteredPlan returns the steps of an undo as text.
func (r *undoRig) meteredPlan(prefix string, opts past.UndoOptions) (steps []string, _ *meteredConn) {
	source, conn := r.meteredSource(past.Prefix(prefix))
	plan, err := source.PlanUndo(r.t.Context(), opts)
	r.check(plan, err)
	defer plan.Close()
	r.check(nil, plan.Each(func(s online.Step) error {
		steps = append(steps, fmt.Sprintf("%s %q=%.20q seen at %d", actionNames[s.Action].field, s.Key, s.Value, s.Seen))
		return nil
	}))
	return steps, conn
}

// All changes are under /hot/. That prefix is so small that it is read whole, which must give the same plan.
func TestUndoOfFewChangesDoesNotReadALargePrefix(t *testing.T) {
	const coldKeys, valueBytes = 10_000, 100
	r := newUndoRig(t, testcluster.Options{Splits: []string{"/hot/3"}})
	random := rand.New(rand.NewPCG(1, 0))
	revisions := []int64{r.fill("/cold/", coldKeys, strings.Repeat("v", valueBytes))}
	for range 25 {
		switch key := fmt.Sprint("/hot/", random.IntN(6)); random.IntN(10) {
		case 0:
			revisions = append(revisions, r.del("/hot/", clientv3.WithPrefix()))
		case 1, 2:
			revisions = append(revisions, r.del(key))
		default:
			revisions = append(revisions, r.put(key, fmt.Sprint(random.IntN(3))))
		}
	}
	planned := 0
	for range 40 {
		a, b := revisions[random.IntN(len(revisions))], revisions[random.IntN(len(revisions))]
		opts := past.UndoOptions{To: min(a, b), Until: max(a, b), DeletedOnly: random.IntN(4) == 0}
		got, conn := r.meteredPlan("/", opts)
		want, _ := r.meteredPlan("/hot/", opts)
		if !slices.Equal(got, want) || conn.total > coldKeys*valueBytes/20 {
			t.Fatalf("%+v has read %d bytes:\n got %q\nwant %q", opts, conn.total, got, want)
		}
		planned += len(got)
	}
	if planned == 0 {
		t.Error("all plans are empty")
	}
	// Many changes are found too, although they leave the number of keys as it was.
	before := r.put("/hot/0", "")
	if steps, _ := r.meteredPlan("/", past.UndoOptions{To: before, Until: r.fill("/cold/", 500, "new")}); len(steps) != 500 {
		t.Errorf("500 changes give %d steps", len(steps))
	}
}

// The small values make the pages long, and then the large ones follow.
func TestUndoReadsLargeValuesInSmallPages(t *testing.T) {
	const small, large = 700, 40
	r := newUndoRig(t, testcluster.Options{})
	good := r.fill("/a", small, "v")
	for i := range large {
		good = r.put(fmt.Sprint("/b", i), strings.Repeat("v", 1<<20))
	}
	steps, conn := r.meteredPlan("/", past.UndoOptions{To: good, Until: r.del("/", clientv3.WithPrefix())})
	if len(steps) != small+large || conn.mostOfOneCall > 12<<20 {
		t.Errorf("%d steps, and a call has received %d MiB", len(steps), conn.mostOfOneCall>>20)
	}
}

// A server answers for a key only once a large delete that covers it is written out.
func TestHistoryWaitsOnlyForAServerThatAnswers(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	opts := past.VersionsOptions{UpTo: r.put("k", "v")}
	source, conn := r.meteredSource(past.List([]byte("k")))
	listed := 0
	count := func(past.Change) error {
		listed++
		return nil
	}
	conn.timeouts = map[string]int{adminpb.Past_KeyVersions_FullMethodName: 2}
	if err := source.Versions(t.Context(), opts, count); err != nil || listed != 1 {
		t.Errorf("%d versions, %v", listed, err)
	}
	conn.timeouts = map[string]int{adminpb.Past_KeyVersions_FullMethodName: 2, adminpb.Past_DescribePast_FullMethodName: 100}
	if err := source.Versions(t.Context(), opts, count); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a silent server gives %v", err)
	}
}
