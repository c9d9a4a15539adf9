package spill

import (
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/internal/process/invariants"
)

// Encode returns the protobuf encoding of a response that has a header, with its placeholders expanded. The
// buffers read the file as they are sent. release is called, perhaps repeatedly, once they are freed or collected.
func Encode(response proto.Message, file io.ReaderAt, release func()) (mem.BufferSlice, error) {
	s := &source{file: file}
	fields, err := s.message(response.ProtoReflect())
	if err != nil {
		return nil, err
	}
	if invariants.Enabled {
		verifyEncoding(fields, response, file)
	}
	// Fields may come in any order. The header, which is the first, becomes the trailer.
	return append(fields[1:], s.trailer(fields[0].ReadOnlyData(), release)), nil
}

// Buffers is Encode for a message that consists of a whole file and further fields, of which there must be some.
func Buffers(file io.ReaderAt, size int64, fields []byte, release func()) mem.BufferSlice {
	s := &source{file: file}
	return append(s.blocks(run{bytes: size}), s.trailer(fields, release))
}

// message encodes each field in one buffer, unless it has placeholders.
func (s *source) message(m protoreflect.Message) (out mem.BufferSlice, _ error) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if !m.Has(field) {
			continue
		}
		encoded, err := s.field(m, field)
		if err != nil {
			return nil, err
		}
		out = append(out, encoded...)
	}
	return out, nil
}

func (s *source) field(m protoreflect.Message, field protoreflect.FieldDescriptor) (out mem.BufferSlice, _ error) {
	value := m.Get(field)
	if field.Message() == nil || field.Name() == "header" {
		alone := m.New()
		alone.Set(field, value)
		b, err := proto.Marshal(alone.Interface())
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}
	if !field.IsList() {
		return s.nested(field.Number(), value.Message())
	}
	for i := range value.List().Len() {
		encoded, err := s.nested(field.Number(), value.List().Get(i).Message())
		if err != nil {
			return nil, err
		}
		out = append(out, encoded...)
	}
	return out, nil
}

func (s *source) nested(field protowire.Number, m protoreflect.Message) (mem.BufferSlice, error) {
	if kv, ok := m.Interface().(*mvccpb.KeyValue); ok && IsPlaceholder(kv) {
		return s.blocks(runOf(kv)), nil
	}
	body, err := s.message(m)
	prefix := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(body.Len()))
	return append(mem.BufferSlice{mem.SliceBuffer(prefix)}, body...), err
}
