package proxy

import (
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

type scriptedKeepAlives struct{ requests, responses []int64 }

func (s *scriptedKeepAlives) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if len(s.requests) == 0 {
		return nil, io.EOF
	}
	req := &pb.LeaseKeepAliveRequest{ID: s.requests[0]}
	s.requests = s.requests[1:]
	return req, nil
}

func (s *scriptedKeepAlives) Send(resp *pb.LeaseKeepAliveResponse) error {
	s.responses = append(s.responses, resp.ID)
	return nil
}

// TestRenewalsOverlapAndStayInOrder runs on a fake clock, where lease n takes n seconds, and lease
// 4 fails.
func TestRenewalsOverlapAndStayInOrder(t *testing.T) {
	errRenewal := errors.New("the renewal fails")
	for _, tc := range []struct {
		name                string
		slots               int
		requests, responses []int64
		err                 error
		took                time.Duration
	}{
		{"together", 10, []int64{5, 3, 2, 1}, []int64{5, 3, 2, 1}, nil, 5 * time.Second},
		{"without free slots", 0, []int64{5, 3, 2, 1}, []int64{5, 3, 2, 1}, nil, 11 * time.Second},
		{"of one lease", 10, []int64{3, 3, 3}, []int64{3, 3, 3}, nil, 9 * time.Second},
		{"with an error", 10, []int64{5, 4, 3}, []int64{5}, errRenewal, 5 * time.Second},
	} {
		bubble.Test(t, func(t *testing.T) {
			stream, began := &scriptedKeepAlives{requests: tc.requests}, time.Now()
			err := renewals{slots: admission.NewSlots(tc.slots), patience: time.Hour}.serve(t.Context(), "", stream, func(id int64) (*pb.LeaseKeepAliveResponse, error) {
				<-time.After(time.Duration(id) * time.Second)
				if id == 4 {
					return nil, errRenewal
				}
				return &pb.LeaseKeepAliveResponse{ID: id}, nil
			})
			if took := time.Since(began); !errors.Is(err, tc.err) || !slices.Equal(stream.responses, tc.responses) || took != tc.took {
				t.Errorf("%s: sent %v in %v, then %v", tc.name, stream.responses, took, err)
			}
		})
	}
}

// The renewal of lease 9 waits for a minute, as for a revoke that needs an unavailable range.
func TestStuckRenewalHoldsUpNoOtherLease(t *testing.T) {
	for _, slots := range []int{0, 1} {
		bubble.Test(t, func(t *testing.T) {
			r, began := renewals{slots: admission.NewSlots(slots), patience: renewalPatience}, time.Now()
			stream, revoked := &scriptedKeepAlives{requests: []int64{1, 9, 2, 9, 1, 9, 2}}, began.Add(time.Minute)
			err := r.serve(t.Context(), "", stream, func(id int64) (*pb.LeaseKeepAliveResponse, error) {
				if id == 9 {
					<-time.After(time.Until(revoked) - time.Second)
					if r.slots.Taken() > 0 {
						t.Error("a stuck renewal holds a slot")
					}
					<-time.After(time.Until(revoked))
				} else if time.Since(began) > renewalPatience {
					t.Errorf("lease %d is renewed after %v", id, time.Since(began))
				}
				return &pb.LeaseKeepAliveResponse{ID: id}, nil
			})
			if want := []int64{1, 2, 1, 2, 9, 9, 9}; err != nil || !slices.Equal(stream.responses, want) {
				t.Errorf("%d slots: sent %v, then %v", slots, stream.responses, err)
			}
		})
	}
}

// The second renewal of lease 9 is stuck while it keeps the turn to receive.
func TestStuckRepetitionHoldsUpNoOtherLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var renewed atomic.Int32
		stream, began := &scriptedKeepAlives{requests: []int64{9, 9, 1}}, time.Now()
		err := renewals{slots: admission.NewSlots(8), patience: renewalPatience}.serve(t.Context(), "", stream, func(id int64) (*pb.LeaseKeepAliveResponse, error) {
			if renewed.Add(1) == 2 {
				<-time.After(time.Minute)
			} else if time.Since(began) > renewalPatience {
				t.Errorf("lease %d is renewed after %v", id, time.Since(began))
			}
			return &pb.LeaseKeepAliveResponse{ID: id}, nil
		})
		if want := []int64{9, 1, 9}; err != nil || !slices.Equal(stream.responses, want) {
			t.Errorf("sent %v, then %v", stream.responses, err)
		}
	})
}

func TestRenewalsOverlapBesideAFlood(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := renewals{slots: admission.NewSlots(8), patience: time.Hour}
		serve := func(principal string, took time.Duration, leases ...int64) {
			err := r.serve(t.Context(), principal, &scriptedKeepAlives{requests: leases}, func(id int64) (*pb.LeaseKeepAliveResponse, error) {
				<-time.After(took)
				return &pb.LeaseKeepAliveResponse{ID: id}, nil
			})
			if err != nil {
				t.Error(err)
			}
		}
		var flood sync.WaitGroup
		for range 4 {
			flood.Go(func() { serve("flood", time.Minute, 1, 2, 3, 4, 5, 6) })
		}
		synctest.Wait()
		began := time.Now()
		if serve("quiet", time.Second, 1, 2, 3); time.Since(began) != time.Second {
			t.Errorf("three renewals took %v", time.Since(began))
		}
		flood.Wait()
	})
}
