package rangewire

import (
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// SetSelection puts the Range and Compare of a selection, which may be nil, into a read.
func SetSelection(op *rangepb.ReadOp, s *mvcc.Selection) {
	if s == nil {
		return
	}
	// Neither message has a string or a required field, so encoding cannot fail.
	op.SelectRange, _ = proto.Marshal(s.Revisions.MarkRange(s.Range))
	op.SelectCompare, _ = proto.Marshal(s.Revisions.MarkCompare(s.Compare))
}

// SelectionOf returns the selection of a read, or nil if it has none.
func SelectionOf(op *rangepb.ReadOp) (s *mvcc.Selection, err error) {
	switch {
	case len(op.GetSelectCompare()) > 0:
		s = &mvcc.Selection{Compare: &pb.Compare{}}
		err = proto.Unmarshal(op.SelectCompare, s.Compare)
		s.Revisions.ReadCompare(s.Compare)
	case len(op.GetSelectRange()) > 0:
		s = &mvcc.Selection{Range: &pb.RangeRequest{}}
		err = proto.Unmarshal(op.SelectRange, s.Range)
		s.Revisions.ReadRange(s.Range)
		if s.Range.Limit > 0 && op.Descending {
			err = errors.New("a limit in a descending scan")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: selection: %w", ErrMalformed, err)
	}
	return s, nil
}
