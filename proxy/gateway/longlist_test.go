package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// leases answers with lists of some length.
type leases struct {
	pb.UnimplementedLeaseServer
	items int
}

func (l leases) LeaseTimeToLive(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	resp := &pb.LeaseTimeToLiveResponse{Header: &pb.ResponseHeader{Revision: 2}, ID: 7, TTL: 5}
	for i := range l.items {
		resp.Keys = append(resp.Keys, fmt.Appendf(nil, "\xff\"%d", i))
	}
	return resp, nil
}

func (l leases) LeaseLeases(context.Context, *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	resp := &pb.LeaseLeasesResponse{Header: &pb.ResponseHeader{Revision: 2}}
	for i := range l.items {
		resp.Leases = append(resp.Leases, &pb.LeaseStatus{ID: int64(i)<<48 | 1})
	}
	return resp, nil
}

func TestLongListsOfLeasesAreWhole(t *testing.T) {
	for _, items := range []int{3, 50_000} {
		address, _, _ := start(t, time.Hour, items)
		keys, _ := leases{items: items}.LeaseTimeToLive(t.Context(), nil)
		ids, _ := leases{items: items}.LeaseLeases(t.Context(), nil)
		for path, message := range map[string]proto.Message{"timetolive": keys, "leases": ids} {
			resp, err := http.Post("http://"+address+"/v3/lease/"+path, "application/json", strings.NewReader("{}"))
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil {
				t.Fatal(err)
			}
			plain, err := newMarshaler().Marshal(message)
			if err != nil {
				t.Fatal(err)
			}
			var got, want any
			if json.Unmarshal(body, &got) != nil || json.Unmarshal(plain, &want) != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s of %d: %.200s, want %.200s", path, items, body, plain)
			}
		}
	}
}
