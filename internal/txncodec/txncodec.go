// Package txncodec decodes the common shapes of etcd's TxnRequest without reflection. protobuf
// allocates each wrapper of a oneof and each copy of a key, and a guarded update has three of both.
package txncodec

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Unmarshal is proto.Unmarshal, except that equal keys in txn may share memory. It leaves
// malformed input, unknown fields and rare options to protobuf.
func Unmarshal(b []byte, txn *pb.TxnRequest) error {
	txn.Reset()
	if !decode(b, txn) {
		return proto.Unmarshal(b, txn)
	}
	if invariants.Enabled {
		var want pb.TxnRequest
		if err := proto.Unmarshal(b, &want); err != nil || !proto.Equal(txn, &want) {
			invariants.Failf("encoding: transaction %v, and protobuf decodes %v: %v", txn, &want, err)
		}
	}
	return nil
}

// A tag of one byte is a field's number times field, plus its wire type.
const (
	field     = 8
	varint    = byte(protowire.VarintType)
	delimited = byte(protowire.BytesType)
)

// next takes the first field off a message that is not empty. The tag is 0 if it cannot. A longer
// tag has its high bit set, and so matches no field either.
func next(message *[]byte) (tag byte, number uint64, content []byte) {
	tag, rest, n := (*message)[0], (*message)[1:], -1
	switch tag % field {
	case varint:
		number, n = protowire.ConsumeVarint(rest)
	case delimited:
		content, n = protowire.ConsumeBytes(rest)
	}
	if n < 0 {
		return 0, 0, nil
	}
	*message = rest[n:]
	return tag, number, content
}

// decode reports whether it understood all of b.
func decode(b []byte, txn *pb.TxnRequest) bool {
	var d decoder
	for len(b) > 0 && !d.declined {
		switch tag, _, content := next(&b); tag {
		case 1*field + delimited:
			txn.Compare = append(txn.Compare, d.compare(content))
		case 2*field + delimited:
			txn.Success = append(txn.Success, d.operation(content))
		case 3*field + delimited:
			txn.Failure = append(txn.Failure, d.operation(content))
		default:
			return false
		}
	}
	return !d.declined
}

// decoder allocates each message together with its wrappers. Its results are void once it has declined.
type decoder struct {
	lastKey  []byte
	declined bool
}

// clone returns nil for no bytes, as protobuf does.
func clone(b []byte) []byte { return append([]byte(nil), b...) }

func (d *decoder) key(b []byte) []byte {
	if !bytes.Equal(b, d.lastKey) {
		d.lastKey = clone(b)[:len(b):len(b)] // an append to one copy must not reach the others
	}
	return d.lastKey
}

func (d *decoder) compare(b []byte) *pb.Compare {
	c := new(struct {
		pb.Compare
		version pb.Compare_Version
		create  pb.Compare_CreateRevision
		mod     pb.Compare_ModRevision
	})
	for len(b) > 0 && !d.declined {
		switch tag, number, content := next(&b); tag {
		case 1*field + varint:
			c.Result = pb.Compare_CompareResult(number)
		case 2*field + varint:
			c.Target = pb.Compare_CompareTarget(number)
		case 3*field + delimited:
			c.Key = d.key(content)
		case 4*field + varint:
			c.version.Version, c.TargetUnion = int64(number), &c.version
		case 5*field + varint:
			c.create.CreateRevision, c.TargetUnion = int64(number), &c.create
		case 6*field + varint:
			c.mod.ModRevision, c.TargetUnion = int64(number), &c.mod
		default:
			d.declined = true
		}
	}
	return &c.Compare
}

// operation leaves to protobuf only this operation if it is neither a get nor a put, so that the
// values before it are not copied twice.
func (d *decoder) operation(b []byte) (op *pb.RequestOp) {
	rest := b
	if len(b) == 0 {
		return &pb.RequestOp{}
	}
	switch tag, _, content := next(&rest); {
	case len(rest) > 0 || tag == 4*field+delimited: // protobuf limits the depth of nested transactions
		d.declined = true
		return nil
	case tag == 1*field+delimited:
		op = d.get(content)
	case tag == 2*field+delimited:
		op = d.put(content)
	}
	if op == nil {
		op = &pb.RequestOp{}
		d.declined = proto.Unmarshal(b, op) != nil
	}
	return op
}

// get returns nil unless the request has only a key.
func (d *decoder) get(b []byte) *pb.RequestOp {
	if len(b) == 0 {
		return nil
	}
	tag, _, key := next(&b)
	if tag != 1*field+delimited || len(b) > 0 {
		return nil
	}
	o := new(struct {
		op      pb.RequestOp
		wrapper pb.RequestOp_RequestRange
		get     pb.RangeRequest
	})
	o.op.Request, o.wrapper.RequestRange, o.get.Key = &o.wrapper, &o.get, d.key(key)
	return &o.op
}

// put returns nil if it does not understand the request.
func (d *decoder) put(b []byte) *pb.RequestOp {
	o := new(struct {
		op      pb.RequestOp
		wrapper pb.RequestOp_RequestPut
		put     pb.PutRequest
	})
	o.op.Request, o.wrapper.RequestPut = &o.wrapper, &o.put
	for len(b) > 0 {
		switch tag, number, content := next(&b); tag {
		case 1*field + delimited:
			o.put.Key = d.key(content)
		case 2*field + delimited:
			o.put.Value = clone(content)
		case 3*field + varint:
			o.put.Lease = int64(number)
		case 4*field + varint:
			o.put.PrevKv = number != 0
		default:
			return nil
		}
	}
	return &o.op
}
