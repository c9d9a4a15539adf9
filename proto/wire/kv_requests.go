package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/fields"
)

func (d *decoder) put(b []byte, m *pb.PutRequest) {
	for len(b) > 0 && !d.declined {
		switch tag, number, content := fields.NextField(&b); tag {
		case 1<<3 | fields.BytesField:
			m.Key = d.key(content)
		case 2<<3 | fields.BytesField:
			m.Value = d.value(content)
		case 3<<3 | fields.VarintField:
			m.Lease = int64(number)
		case 4<<3 | fields.VarintField:
			m.PrevKv = number != 0
		case 5<<3 | fields.VarintField:
			m.IgnoreValue = number != 0
		case 6<<3 | fields.VarintField:
			m.IgnoreLease = number != 0
		default:
			d.declined = true
		}
	}
}

// byProtobuf decodes a get or a delete into a new message. These gain too little from code of their own.
func (d *decoder) byProtobuf(b []byte, m proto.Message) {
	d.declined = d.declined || proto.UnmarshalOptions{Merge: true, AllowPartial: true}.Unmarshal(b, m) != nil
}

func (d *decoder) txn(b []byte, m *pb.TxnRequest) {
	first := new(struct {
		compare          [1]*pb.Compare
		success, failure [1]*pb.RequestOp
	})
	for len(b) > 0 && !d.declined {
		switch tag, _, content := fields.NextField(&b); tag {
		case 1<<3 | fields.BytesField:
			m.Compare = appendTo(m.Compare, &first.compare, d.compare(content))
		case 2<<3 | fields.BytesField:
			m.Success = appendTo(m.Success, &first.success, d.operation(content))
		case 3<<3 | fields.BytesField:
			m.Failure = appendTo(m.Failure, &first.failure, d.operation(content))
		default:
			d.declined = true
		}
	}
}

func (d *decoder) compare(b []byte) *pb.Compare {
	m := new(struct {
		pb.Compare
		version pb.Compare_Version
		create  pb.Compare_CreateRevision
		mod     pb.Compare_ModRevision
	})
	for len(b) > 0 && !d.declined {
		switch tag, number, content := fields.NextField(&b); tag {
		case 1<<3 | fields.VarintField:
			m.Result = pb.Compare_CompareResult(number)
		case 2<<3 | fields.VarintField:
			m.Target = pb.Compare_CompareTarget(number)
		case 3<<3 | fields.BytesField:
			m.Key = d.key(content)
		case 4<<3 | fields.VarintField:
			m.version.Version, m.TargetUnion = int64(number), &m.version
		case 5<<3 | fields.VarintField:
			m.create.CreateRevision, m.TargetUnion = int64(number), &m.create
		case 6<<3 | fields.VarintField:
			m.mod.ModRevision, m.TargetUnion = int64(number), &m.mod
		case 64<<3 | fields.BytesField:
			m.RangeEnd = clone(content)
		default:
			d.declined = true
		}
	}
	return &m.Compare
}

func (d *decoder) operation(b []byte) *pb.RequestOp {
	tag, _, content := fields.NextField(&b)
	d.declined = d.declined || len(b) > 0 // An operation has one field.
	switch tag {
	case 1<<3 | fields.BytesField:
		o := new(struct {
			op      pb.RequestOp
			wrapper pb.RequestOp_RequestRange
			body    pb.RangeRequest
		})
		o.op.Request, o.wrapper.RequestRange = &o.wrapper, &o.body
		d.byProtobuf(content, &o.body)
		return &o.op
	case 2<<3 | fields.BytesField:
		o := new(struct {
			op      pb.RequestOp
			wrapper pb.RequestOp_RequestPut
			body    pb.PutRequest
		})
		o.op.Request, o.wrapper.RequestPut = &o.wrapper, &o.body
		d.put(content, &o.body)
		return &o.op
	case 3<<3 | fields.BytesField:
		o := new(struct {
			op      pb.RequestOp
			wrapper pb.RequestOp_RequestDeleteRange
			body    pb.DeleteRangeRequest
		})
		o.op.Request, o.wrapper.RequestDeleteRange = &o.wrapper, &o.body
		d.byProtobuf(content, &o.body)
		return &o.op
	case 4<<3 | fields.BytesField:
		if d.depth == maxDepth {
			break
		}
		o := new(struct {
			op      pb.RequestOp
			wrapper pb.RequestOp_RequestTxn
			body    pb.TxnRequest
		})
		o.op.Request, o.wrapper.RequestTxn = &o.wrapper, &o.body
		d.depth++
		d.txn(content, &o.body)
		d.depth--
		return &o.op
	}
	d.declined = true
	return nil
}
