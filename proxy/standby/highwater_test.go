package standby

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// The copy is at revision 10.
func TestAnswersOfASourceThatIsBehind(t *testing.T) {
	at := func(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} }
	for name, c := range map[string]struct {
		resp      any
		current   int64
		err, want error
	}{
		"a current read":        {resp: &pb.RangeResponse{Header: at(10)}},
		"a member that lags":    {resp: &pb.RangeResponse{Header: at(9)}, current: 10},
		"an emptied source":     {resp: &pb.RangeResponse{Header: at(1)}, current: 1, want: errSourceLost},
		"a revision used twice": {resp: &pb.PutResponse{Header: at(10)}, current: 10, want: errSourceLost},
		"an ended lease":        {err: rpctypes.ErrGRPCLeaseNotFound, current: 10, want: rpctypes.ErrGRPCLeaseNotFound},
		"a lost lease":          {err: rpctypes.ErrGRPCLeaseNotFound, current: 1, want: errSourceLost},
	} {
		h := highWater{copied: func() int64 { return 10 }, current: func(context.Context) (int64, error) { return c.current, nil }}
		if err := h.check(t.Context(), func() (any, error) { return c.resp, c.err }); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		sent := false
		_ = h.check(t.Context(), func() (any, error) { sent = true; return nil, nil }) // Only the call matters.
		if sent == errors.Is(c.want, errSourceLost) {
			t.Errorf("%s: the next call is sent: %t", name, sent)
		}
	}
}
