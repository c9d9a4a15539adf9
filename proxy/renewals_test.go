package proxy

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestRenewalsOverlapAndStayInOrder runs on a fake clock, where later renewals finish first.
func TestRenewalsOverlapAndStayInOrder(t *testing.T) {
	errRenewal := errors.New("renewal 4 fails")
	for _, tc := range []struct {
		name  string
		slots int
		fail  error
		sent  []int64
		took  time.Duration
	}{
		{"together", 10, nil, []int64{1, 2, 3, 4, 5}, 5 * time.Second},
		{"without free slots", 0, nil, []int64{1, 2, 3, 4, 5}, 15 * time.Second},
		{"with an error", 10, errRenewal, []int64{1, 2, 3}, 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var id int64
			var sent []int64
			began := time.Now()
			err := renewals{make(chan struct{}, tc.slots)}.serve(t.Context(), func() (renewal, error) {
				if id++; id > 5 {
					return nil, io.EOF
				}
				resp := &pb.LeaseKeepAliveResponse{ID: id}
				return func() (*pb.LeaseKeepAliveResponse, error) {
					<-time.After(time.Duration(6-resp.ID) * time.Second)
					if resp.ID == 4 {
						return resp, tc.fail
					}
					return resp, nil
				}, nil
			}, func(resp *pb.LeaseKeepAliveResponse) error {
				sent = append(sent, resp.ID)
				return nil
			})
			if took := time.Since(began); !errors.Is(err, tc.fail) || !slices.Equal(sent, tc.sent) || took != tc.took {
				t.Errorf("%s: sent %v in %v, then %v", tc.name, sent, took, err)
			}
		})
	}
}
