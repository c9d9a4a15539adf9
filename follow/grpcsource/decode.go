package grpcsource

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	// eventsField is the number of WatchResponse.events.
	eventsField = 11
	// partBytes bounds the decoded events that one response holds at a time.
	partBytes = 1 << 20
)

// rawResponse is an encoded WatchResponse. etcd sends a delete of a million keys as one, and its
// events take several times their encoded size.
type rawResponse struct{ data *mem.Reader }

// rawCodec receives a rawResponse, and sends any message.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	v.(*rawResponse).data = data.Reader()
	return nil
}

// decode passes the events to visit in parts, except the last part, which is in the response and is
// empty only if there are no events. It frees the buffers as it goes.
func (r *rawResponse) decode(visit func([]*mvccpb.Event) error) (*pb.WatchResponse, error) {
	defer r.data.Close()
	var events []*mvccpb.Event
	var rest, value []byte
	for size := 0; r.data.Remaining() > 0; {
		tag, err := binary.ReadUvarint(r.data)
		if err != nil {
			return nil, malformed(err)
		}
		number, kind := protowire.DecodeTag(tag)
		var n uint64
		if value, n, err = r.field(kind, value); err != nil {
			return nil, malformed(err)
		}
		if number != eventsField {
			rest = append(protowire.AppendVarint(protowire.AppendVarint(rest, tag), n), value...)
			continue
		}
		if size >= partBytes {
			if err := visit(events); err != nil {
				return nil, err
			}
			events, size = nil, 0
		}
		e := new(mvccpb.Event)
		if err := proto.Unmarshal(value, e); err != nil {
			return nil, malformed(err)
		} else if e.Kv == nil {
			return nil, malformed(errors.New("an event has no key"))
		}
		events, size = append(events, e), size+len(value)+eventOverhead
	}
	resp := new(pb.WatchResponse)
	if err := proto.Unmarshal(rest, resp); err != nil {
		return nil, malformed(err)
	}
	resp.Events = events
	return resp, nil
}

// field reads a varint n and, if that is a length, as many bytes into buffer.
func (r *rawResponse) field(kind protowire.Type, buffer []byte) (_ []byte, n uint64, err error) {
	if kind != protowire.VarintType && kind != protowire.BytesType {
		return nil, 0, fmt.Errorf("wire type %d", kind)
	}
	if n, err = binary.ReadUvarint(r.data); err != nil || kind == protowire.VarintType {
		return buffer[:0], n, err
	}
	if n > uint64(r.data.Remaining()) {
		return nil, 0, io.ErrUnexpectedEOF
	}
	buffer = slices.Grow(buffer[:0], int(n))[:n]
	_, err = io.ReadFull(r.data, buffer)
	return buffer, n, err
}

func malformed(err error) error { return fmt.Errorf("malformed watch response: %w", err) }
