package bulk

import (
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/fields"
)

// This file encodes puts, and reads responses in place. protobuf would reflect and allocate several times for each key.

var errMalformed = errors.New("the server sent a malformed response")

// undecodedCodec leaves a response encoded, in a *[]byte. A request is a message, or a []byte that is encoded already.
type undecodedCodec struct{}

func (undecodedCodec) Name() string { return "proto" }

func (undecodedCodec) Marshal(request any) (mem.BufferSlice, error) {
	if encoded, ok := request.([]byte); ok {
		return mem.BufferSlice{mem.SliceBuffer(encoded)}, nil
	}
	encoded, err := proto.Marshal(request.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(encoded)}, err
}

func (undecodedCodec) Unmarshal(data mem.BufferSlice, response any) error {
	*response.(*[]byte) = data.Materialize()
	return nil
}

// invoke returns the encoded response to a request. One above maxBytes is an error for which tenancy.ExceedsLimits holds.
func (c Cluster) invoke(ctx context.Context, method string, request any, maxBytes int) (response []byte, _ error) {
	err := c.Conn.Invoke(ctx, method, request, &response, grpc.ForceCodecV2(undecodedCodec{}), grpc.MaxCallRecvMsgSize(maxBytes))
	return response, err
}

// responseBytes is the bound on the response for some keys. A single key may have any size.
func responseBytes(keys int64, bound int) int {
	if keys == 1 {
		return math.MaxInt32
	}
	return bound
}

// row is a stored key. It shares the bytes of its response.
type row struct {
	key, value  []byte
	modRevision int64
	leased      bool
}

// page is a pb.RangeResponse.
type page struct {
	rows            []row
	revision, count int64
	more            bool
}

// readPage reads keys, and fails if several of them exceed maxBytes.
func (c Cluster) readPage(ctx context.Context, r *pb.RangeRequest, maxBytes int) (p page, _ error) {
	err := c.patiently(ctx, func(ctx context.Context) error {
		response, err := c.invoke(ctx, pb.KV_Range_FullMethodName, r, responseBytes(r.Limit, maxBytes))
		if err != nil {
			return err
		}
		p = page{rows: make([]row, 0, min(r.Limit, int64(len(response))))}
		return p.decode(response)
	})
	return p, err
}

// decode adds the content of a response.
func (p *page) decode(response []byte) error {
	for len(response) > 0 {
		switch tag, number, content := fields.NextField(&response); tag {
		case 1<<3 | fields.BytesField:
			p.revision = revisionOf(content)
		case 2<<3 | fields.BytesField:
			r := decodeRow(content)
			if len(r.key) == 0 {
				return errMalformed
			}
			p.rows = append(p.rows, r)
		case 3<<3 | fields.VarintField:
			p.more = number != 0
		case 4<<3 | fields.VarintField:
			p.count = int64(number)
		case math.MaxUint64:
			return errMalformed
		}
	}
	return nil
}

// decodeRow reads a mvccpb.KeyValue. If that is malformed, the row has no key.
func decodeRow(kv []byte) (r row) {
	for len(kv) > 0 {
		switch tag, number, content := fields.NextField(&kv); tag {
		case 1<<3 | fields.BytesField:
			r.key = content
		case 3<<3 | fields.VarintField:
			r.modRevision = int64(number)
		case 5<<3 | fields.BytesField:
			r.value = content
		case 6<<3 | fields.VarintField:
			r.leased = number != 0
		case math.MaxUint64:
			return row{}
		}
	}
	return r
}

// revisionOf reads a pb.ResponseHeader.
func revisionOf(header []byte) int64 {
	for len(header) > 0 {
		if tag, number, _ := fields.NextField(&header); tag == 3<<3|fields.VarintField {
			return int64(number)
		}
	}
	return 0
}

// txnResult is a pb.TxnResponse.
type txnResult struct {
	revision  int64
	succeeded bool
	// responses are the encoded responses of its operations, whichever their kind.
	responses [][]byte
}

func decodeTxn(response []byte) (t txnResult) {
	for len(response) > 0 {
		switch tag, number, content := fields.NextField(&response); tag {
		case 1<<3 | fields.BytesField:
			t.revision = revisionOf(content)
		case 2<<3 | fields.VarintField:
			t.succeeded = number != 0
		case 3<<3 | fields.BytesField:
			_, _, inner := fields.NextField(&content)
			t.responses = append(t.responses, inner)
		}
	}
	return t
}

// encodeTxn returns a pb.TxnRequest that puts some entries, with a nested transaction for each group.
func encodeTxn(entries []*entry, g guard) []byte {
	// These are the numbers of fields in a transaction, an operation and a put. Each takes one byte.
	const compare, success, requestPut, requestTxn, key, value = 1, 2, 2, 4, 1, 2
	fieldBytes := func(content int) int { return 1 + protowire.SizeBytes(content) }
	txn := make([]byte, 0, batchBytes)
	if g == spanVacant {
		txn = fields.AppendMessage(txn, compare, absent(spanOf(entries)))
	}
	var nested []byte
	for group := range slices.Chunk(entries, groupKeys) {
		nested = nested[:0]
		for _, e := range group {
			if g == keysAbsent {
				nested = fields.AppendMessage(nested, compare, absent(e.Key, nil))
			}
			put := fieldBytes(len(e.Key)) + fieldBytes(len(e.Value))
			nested = fields.AppendLength(fields.AppendLength(nested, success, fieldBytes(put)), requestPut, put)
			nested = append(fields.AppendLength(nested, key, len(e.Key)), e.Key...)
			nested = append(fields.AppendLength(nested, value, len(e.Value)), e.Value...)
		}
		txn = fields.AppendLength(fields.AppendLength(txn, success, fieldBytes(len(nested))), requestTxn, len(nested))
		txn = append(txn, nested...)
	}
	return txn
}

// absent returns the condition that an interval has no key.
func absent(key, end []byte) *pb.Compare {
	return &pb.Compare{Key: key, RangeEnd: end, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}
}
