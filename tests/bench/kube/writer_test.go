package kube

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

// lossyStore serves the writer's gets and transactions, and loses every seventh response.
type lossyStore struct {
	grpc.ClientConnInterface
	kvs      map[string]*mvccpb.KeyValue
	revision int64
	calls    int
	gets     int
}

var errLost = errors.New("the response was lost")

func (s *lossyStore) Invoke(_ context.Context, _ string, in, out any, _ ...grpc.CallOption) error {
	if get, ok := in.(*pb.RangeRequest); ok {
		s.gets++
		if kv := s.kvs[string(get.Key)]; kv != nil {
			out.(*pb.RangeResponse).Kvs = []*mvccpb.KeyValue{kv}
		}
		return nil
	}
	req, resp := in.(*pb.TxnRequest), out.(*pb.TxnResponse)
	key := string(req.Compare[0].Key)
	kv := s.kvs[key]
	if resp.Succeeded = kv.GetModRevision() == req.Compare[0].GetModRevision(); resp.Succeeded {
		s.revision++
		delete(s.kvs, key)
		if put := req.Success[0].GetRequestPut(); put != nil {
			s.kvs[key] = &mvccpb.KeyValue{Value: slices.Clone(put.Value), ModRevision: s.revision}
		}
	} else {
		read := &pb.RangeResponse{}
		if kv != nil {
			read.Kvs = append(read.Kvs, kv)
		}
		resp.Responses = []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: read}}}
	}
	resp.Header = &pb.ResponseHeader{Revision: s.revision}
	if s.calls++; s.calls%7 == 0 {
		return errLost
	}
	return nil
}

func TestPodsAreReplacedDespiteAmbiguousResults(t *testing.T) {
	objects := newPopulation(&shapes{podKind: templates(1, 1, newPod)}, 20, 1)
	w := newWriter(objects, newChecker(), &options{Clients: 1})
	store := &lossyStore{kvs: map[string]*mvccpb.KeyValue{}}
	c := call{conn: store, due: time.Unix(1, 0)}
	for range 1000 {
		if err := w.writePod(t.Context(), c); err != nil && !errors.Is(err, errLost) {
			t.Fatal(err)
		}
	}
	if n := len(store.kvs); n != 19 && n != 20 {
		t.Errorf("%d pods are stored, want 20 with at most one between deletion and creation", n)
	}
	for _, pod := range objects.pods {
		if pod.generation < 5 {
			t.Errorf("pod %d was replaced only %d times", pod.index, pod.generation)
		}
	}
	if store.gets < 500 || store.gets > 700 {
		t.Errorf("%d gets for 1,000 writes, want half of them and some retries", store.gets)
	}

	pod := <-w.idle
	store.calls, store.kvs[string(objects.key(pod))].ModRevision = 0, -1
	if err := w.set(t.Context(), c, pod, false, 0); !errors.Is(err, errWrongResult) {
		t.Errorf("a conflict without an earlier failure: got %v", err)
	}
	if err := w.get(t.Context(), c, pod); !errors.Is(err, errWrongResult) {
		t.Errorf("a get of another version: got %v", err)
	}
}
