package tenancy

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestAListingShrinksAPageThatIsRefused(t *testing.T) {
	const keys = 200
	for _, refusal := range []error{ErrPageTooLarge, status.Error(codes.ResourceExhausted, "grpc: trying to send message larger than max")} {
		for _, fits := range []int64{0, 1, 5} {
			read := func(from []byte, limit int64) (*pb.RangeResponse, error) {
				if limit > fits {
					return nil, refusal
				}
				first := int64(from[0]) + int64(len(from)-1) // The key after k is k and a zero.
				page := &pb.RangeResponse{More: first+limit < keys}
				for k := first; k < min(first+limit, keys); k++ {
					page.Kvs = append(page.Kvs, &mvccpb.KeyValue{Key: []byte{byte(k)}})
				}
				return page, nil
			}
			seen := 0
			_, err := NewListing([]byte{0}, read).Seek(nil, func(*mvccpb.KeyValue) error {
				seen++
				return nil
			})
			if fits == 0 && !errors.Is(err, refusal) || fits > 0 && (err != nil || seen != keys) {
				t.Errorf("with pages of at most %d keys: %d keys, %v", fits, seen, err)
			}
		}
	}
}
