package spill

import (
	"bytes"
	"encoding/json"
	"io"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
)

// fill sets most fields of a message at random.
func fill(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		switch {
		case r.IntN(4) == 0 || depth == 0 && field.Message() != nil:
		case field.IsList():
			list := m.Mutable(field).List()
			for range r.IntN(4) {
				list.Append(randomValue(r, field, list.NewElement(), depth))
			}
		default:
			m.Set(field, randomValue(r, field, m.NewField(field), depth))
		}
	}
}

func randomValue(r *rand.Rand, field protoreflect.FieldDescriptor, empty protoreflect.Value, depth int) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.MessageKind:
		fill(r, empty.Message(), depth-1)
		return empty
	case protoreflect.BytesKind:
		return protoreflect.ValueOf(bytes.Repeat([]byte{byte(r.Uint32())}, r.IntN(1<<r.IntN(14))))
	case protoreflect.StringKind:
		return protoreflect.ValueOf("<é\u2028\"\n\x01 {}"[:r.IntN(2)*12])
	case protoreflect.Int64Kind:
		if field.Name() == "version" { // A negative one is a placeholder.
			return protoreflect.ValueOf(r.Int64())
		}
		return protoreflect.ValueOf(int64(r.Uint64()))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOf(r.Uint64())
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOf(r.Uint32())
	case protoreflect.EnumKind:
		return protoreflect.ValueOf(protoreflect.EnumNumber(r.IntN(4)))
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(true)
	}
	panic("the encoder is not tested with " + field.FullName())
}

func wantPlainJSON(t *testing.T, a *JSONAnswer, m proto.Message) {
	t.Helper()
	var got, want bytes.Buffer
	plain, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil || json.Compact(&want, plain) != nil {
		t.Fatal(err)
	}
	if err := a.WriteJSON(&got, nil, nil); err != nil || got.String() != want.String() {
		t.Fatalf("%T: %v\n got %.1000s\nwant %.1000s", m, err, &got, &want)
	}
}

func TestEncoderEqualsProtojsonForEveryResponse(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, of := range []proto.Message{new(pb.RangeResponse), new(epb.LeaderResponse), new(lpb.LockResponse)} {
		services := of.ProtoReflect().Descriptor().ParentFile().Services()
		for i := range services.Len() {
			methods := services.Get(i).Methods()
			for j := range methods.Len() {
				for range 20 {
					m := dynamicpb.NewMessage(methods.Get(j).Output())
					fill(r, m, 5)
					wantPlainJSON(t, &JSONAnswer{message: m.Interface()}, m.Interface())
				}
			}
		}
	}
}

func TestEncodedEventsEqualTheirMessages(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 100 {
		whole := new(pb.WatchResponse)
		fill(r, whole.ProtoReflect(), 3)
		if len(whole.Events) == 0 {
			continue
		}
		encoded, err := proto.Marshal(&pb.WatchResponse{Events: whole.Events})
		if err != nil {
			t.Fatal(err)
		}
		frame := proto.CloneOf(whole)
		frame.Events = nil
		wantPlainJSON(t, &JSONAnswer{message: frame, events: func() io.Reader { return bytes.NewReader(encoded) }}, whole)
	}
}
