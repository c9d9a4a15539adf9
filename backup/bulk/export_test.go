package bulk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (r *rig) export(c Cluster, prefix string, revision int64) ([]byte, Exported, error) {
	var out bytes.Buffer
	done, err := c.Export(r.t.Context(), ExportOptions{Prefix: []byte(prefix), Revision: revision, Space: r.space(), Progress: func(_, _ int64) {}}, &out)
	return out.Bytes(), done, err
}

func TestExportHasThePrefixAtARevision(t *testing.T) {
	r := newRig(t, testcluster.Options{Splits: []string{keyOf(100)}})
	d := numbered(1500, 5)
	d["/k/\xff"], d["/k/empty"] = "\x00\xfe", ""
	for i := range 20 { // A page that is sized for the small values would be too large.
		d[keyOf(1400+i)] = strings.Repeat("v", 1<<20)
	}
	r.load(d, online.Fail)
	r.put("/j", "outside")
	r.put("/k0", "outside")
	got, first, err := r.export(r.cluster(), "/k/", 0)
	r.check(nil, err)
	wantLines(t, got, d.lines())

	r.check(r.client.Delete(t.Context(), "/k/", clientv3.WithPrefix()))
	got, _, err = r.export(r.cluster(), "/k/", first.Revision)
	r.check(nil, err)
	wantLines(t, got, d.lines())
	got, _, err = r.export(r.cluster(), "", 0)
	r.check(nil, err)
	wantLines(t, got, data{"/j": "outside", "/k0": "outside"}.lines())
}

// watchTap is a connection that lets a test see and alter the responses of watches.
type watchTap struct {
	*rig
	onResponse func(*pb.WatchResponse) error
}

func (w watchTap) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := w.rig.NewStream(ctx, desc, method, opts...)
	return tappedStream{stream, w.onResponse}, err
}

type tappedStream struct {
	grpc.ClientStream
	onResponse func(*pb.WatchResponse) error
}

func (s tappedStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		return err
	}
	return s.onResponse(m.(*pb.WatchResponse))
}

// exportUnderChurn changes keys and compacts all history before every page but the first. It compacts only what the
// watch has got, as a cluster does that keeps any history at all.
func (r *rig) exportUnderChurn(keys int, seed uint64, alter func(*pb.WatchResponse) error) (_ []byte, compactions int, _ error) {
	var watched atomic.Int64
	c := r.cluster()
	c.Conn = watchTap{r, func(m *pb.WatchResponse) error {
		err := alter(m)
		if n := len(m.Events); err == nil && n > 0 && !m.Fragment {
			watched.Store(m.Events[n-1].Kv.ModRevision)
		}
		return err
	}}
	ctx, random, pages := r.t.Context(), rand.New(rand.NewPCG(seed, 0)), 0
	r.onRange = func(send func() error) error {
		if pages++; pages == 1 {
			return send()
		}
		for range 20 {
			switch i := random.IntN(keys); random.IntN(4) {
			case 0:
				r.check(r.client.Delete(ctx, keyOf(i), clientv3.WithRange(keyOf(i+random.IntN(200)))))
			case 1:
				r.put(keyOf(i)+"+", "new")
			default:
				r.put(keyOf(i), "changed")
			}
		}
		r.check(r.client.Delete(ctx, keyOf(keys-2), clientv3.WithRange(keyOf(keys))))
		last, err := r.client.Put(ctx, keyOf(0), "changed")
		r.check(last, err)
		testcluster.Wait(r.t, func() string { return "the export's watch" }, func() bool { return watched.Load() >= last.Header.Revision })
		r.check(r.client.Compact(ctx, last.Header.Revision))
		r.put("outside", "") // Only a progress response tells the watch of this revision.
		compactions++
		return send()
	}
	got, _, err := r.export(c, "/k/", 0)
	return got, compactions, err
}

func TestExportStaysAtItsRevisionWhileTheClusterCompacts(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newRig(t, testcluster.Options{Splits: []string{keyOf(1000)}})
			d := numbered(3000, 5)
			r.load(d, online.Fail)
			var responses atomic.Int64
			got, compactions, err := r.exportUnderChurn(3000, seed, func(m *pb.WatchResponse) error {
				if len(m.Events) > 0 && responses.Add(1)%4 == 0 && seed > 0 { // The watch fails over.
					return rpctypes.ErrGRPCNoLeader
				}
				return nil
			})
			if err != nil || compactions < 6 {
				t.Fatalf("%d compactions, %v", compactions, err)
			}
			wantLines(t, got, d.lines())
		})
	}
}

// etcd sends an event without its previous value if that is compacted.
func TestExportNoticesALostValue(t *testing.T) {
	r := newRig(t, testcluster.Options{})
	r.load(numbered(500, 5), online.Fail)
	_, _, err := r.exportUnderChurn(500, 1, func(m *pb.WatchResponse) error {
		for _, event := range m.Events {
			if string(event.Kv.Key) == keyOf(499) {
				event.PrevKv = nil
			}
		}
		return nil
	})
	if !errors.Is(err, ErrOvertaken) {
		t.Error(err)
	}
}

func TestExportNeedsNoWatchWithoutACompaction(t *testing.T) {
	r := newRig(t, testcluster.Options{})
	d := numbered(500, 5)
	r.load(d, online.Fail)
	c := r.cluster()
	c.Conn = watchTap{r, func(*pb.WatchResponse) error { return rpctypes.ErrGRPCPermissionDenied }}
	got, _, err := r.export(c, "/k/", 0)
	r.check(nil, err)
	wantLines(t, got, d.lines())
}

func TestPageIsDecodedAsProtobufDoes(t *testing.T) {
	encoded, err := proto.Marshal(&pb.RangeResponse{
		Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 2, Revision: 3, RaftTerm: 4}, More: true, Count: 5,
		Kvs: []*mvccpb.KeyValue{{Key: []byte("a"), CreateRevision: 6, ModRevision: 7, Version: 8, Value: []byte("v"), Lease: -9}, {Key: []byte("b")}},
	})
	var p page
	wantEqual(t, errors.Join(err, p.decode(encoded)), nil)
	wantEqual(t, fmt.Sprint(p), fmt.Sprint(page{rows: []row{{[]byte("a"), []byte("v"), 7, true}, {key: []byte("b")}}, revision: 3, count: 5, more: true}))
	wantEqual(t, new(page).decode(encoded[:len(encoded)-1]), errMalformed)
}
