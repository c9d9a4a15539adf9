package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// header merges b into m, as protobuf does with a message that occurs twice.
func (d *decoder) header(b []byte, m *pb.ResponseHeader) *pb.ResponseHeader {
	for len(b) > 0 && !d.declined {
		switch tag, number, _ := NextField(&b); tag {
		case 1<<3 | VarintField:
			m.ClusterId = number
		case 2<<3 | VarintField:
			m.MemberId = number
		case 3<<3 | VarintField:
			m.Revision = int64(number)
		case 4<<3 | VarintField:
			m.RaftTerm = number
		default:
			d.declined = true
		}
	}
	return m
}

// keyValue merges b into m, which may be nil.
func (d *decoder) keyValue(b []byte, m *mvccpb.KeyValue) *mvccpb.KeyValue {
	if m == nil {
		m = new(mvccpb.KeyValue)
	}
	for len(b) > 0 && !d.declined {
		switch tag, number, content := NextField(&b); tag {
		case 1<<3 | BytesField:
			m.Key = d.key(content)
		case 2<<3 | VarintField:
			m.CreateRevision = int64(number)
		case 3<<3 | VarintField:
			m.ModRevision = int64(number)
		case 4<<3 | VarintField:
			m.Version = int64(number)
		case 5<<3 | BytesField:
			m.Value = d.value(content)
		case 6<<3 | VarintField:
			m.Lease = int64(number)
		default:
			d.declined = true
		}
	}
	return m
}

func (d *decoder) putResponse(b []byte, m *pb.PutResponse, header *pb.ResponseHeader) {
	for len(b) > 0 && !d.declined {
		switch tag, _, content := NextField(&b); tag {
		case 1<<3 | BytesField:
			m.Header = d.header(content, header)
		case 2<<3 | BytesField:
			m.PrevKv = d.keyValue(content, m.PrevKv)
		default:
			d.declined = true
		}
	}
}

func (d *decoder) rangeResponse(b []byte, m *pb.RangeResponse) {
	parts := new(struct {
		header pb.ResponseHeader
		first  [1]*mvccpb.KeyValue
	})
	for len(b) > 0 && !d.declined {
		switch tag, number, content := NextField(&b); tag {
		case 1<<3 | BytesField:
			m.Header = d.header(content, &parts.header)
		case 2<<3 | BytesField:
			m.Kvs = appendTo(m.Kvs, &parts.first, d.keyValue(content, nil))
		case 3<<3 | VarintField:
			m.More = number != 0
		case 4<<3 | VarintField:
			m.Count = int64(number)
		default:
			d.declined = true
		}
	}
}

func (d *decoder) txnResponse(b []byte, m *pb.TxnResponse) {
	parts := new(struct {
		header pb.ResponseHeader
		first  [1]*pb.ResponseOp
	})
	for len(b) > 0 && !d.declined {
		switch tag, number, content := NextField(&b); tag {
		case 1<<3 | BytesField:
			m.Header = d.header(content, &parts.header)
		case 2<<3 | VarintField:
			m.Succeeded = number != 0
		case 3<<3 | BytesField:
			m.Responses = appendTo(m.Responses, &parts.first, d.result(content))
		default:
			d.declined = true
		}
	}
}

func (d *decoder) result(b []byte) *pb.ResponseOp {
	switch tag, content := d.oneof(b); tag {
	case 1<<3 | BytesField:
		o := new(struct {
			op      pb.ResponseOp
			wrapper pb.ResponseOp_ResponseRange
			body    pb.RangeResponse
		})
		o.op.Response, o.wrapper.ResponseRange = &o.wrapper, &o.body
		d.rangeResponse(content, &o.body)
		return &o.op
	case 2<<3 | BytesField:
		o := new(struct {
			op      pb.ResponseOp
			wrapper pb.ResponseOp_ResponsePut
			body    pb.PutResponse
			header  pb.ResponseHeader
		})
		o.op.Response, o.wrapper.ResponsePut = &o.wrapper, &o.body
		d.putResponse(content, &o.body, &o.header)
		return &o.op
	}
	d.declined = true
	return nil
}

// HeaderOf returns the header of a response of etcd's API, and nil for any other message.
func HeaderOf(response any) *pb.ResponseHeader {
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		return r.GetHeader()
	}
	return nil
}
