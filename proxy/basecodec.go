package proxy

import (
	"google.golang.org/grpc/encoding"
	encproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// baseCodec returns gRPC's protobuf codec. A program that embeds the server may have replaced it
// with one of the older interface, which GetCodecV2 does not return.
func baseCodec() encoding.CodecV2 {
	if codec := encoding.GetCodec(encproto.Name); codec != nil {
		return codecV1{codec}
	}
	return encoding.GetCodecV2(encproto.Name)
}

type codecV1 struct{ encoding.Codec }

func (c codecV1) Marshal(v any) (mem.BufferSlice, error) {
	data, err := c.Codec.Marshal(v)
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

func (c codecV1) Unmarshal(data mem.BufferSlice, v any) error {
	return c.Codec.Unmarshal(data.Materialize(), v)
}
