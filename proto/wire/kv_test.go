package wire

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// samples has the requests of the KV service. The first four must be decoded directly.
var samples = []proto.Message{
	parse(&pb.TxnRequest{}, `compare {key: "k" target: MOD mod_revision: 300}
		success {request_put {key: "k" value: "v" lease: -7 prev_kv: true}} failure {request_range {key: "k"}}`),
	parse(&pb.TxnRequest{}, `compare {key: "a" result: LESS version: 0} compare {create_revision: 1} success {request_delete_range {key: "a"}} success {request_range {}}`),
	parse(&pb.PutRequest{}, `key: "k" value: "a value that is most of the request"`),
	parse(&pb.TxnRequest{}, `compare {key: "a" range_end: "c" version: 0} success {request_txn {compare {key: "a"} success {request_put {key: "a"}}}} success {request_txn {}}`),
	parse(&pb.RangeRequest{}, `key: "a" range_end: "b" limit: 500 revision: 9`),
	parse(&pb.DeleteRangeRequest{}, `key: "a" prev_kv: true`),
	parse(&pb.TxnRequest{}, `compare {range_end: "b" value: ""} success {} success {request_txn {success {request_put {key: "b"}}}}`),
}

func parse(m proto.Message, text string) proto.Message {
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		panic(err)
	}
	return m
}

func encode(tb testing.TB, m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

// compareWithProtobuf decodes b as the type of a sample.
func compareWithProtobuf(t *testing.T, sample uint8, b []byte) {
	like := samples[int(sample)%len(samples)]
	got, owned, want := proto.Clone(like), like.ProtoReflect().New().Interface(), like.ProtoReflect().New().Interface()
	input := bytes.Clone(b)
	err, ownedErr, wantErr := Unmarshal(input, got), UnmarshalOwned(b[:len(b):len(b)], owned), proto.Unmarshal(b, want)
	clear(input) // gRPC reuses its buffer
	if err != nil && ownedErr != nil && wantErr != nil {
		return
	}
	if err != nil || ownedErr != nil || wantErr != nil || !proto.Equal(got, want) || !proto.Equal(owned, want) {
		t.Fatalf("%T %x: got %v, %v and %v, %v; want %v, %v", got, b, got, err, owned, ownedErr, want, wantErr)
	}
	if Size(got) != proto.Size(want) {
		t.Fatalf("%v has %d bytes, want %d", got, Size(got), proto.Size(want))
	}
}

func TestAlteredMessagesAreCodedAsProtobufDoes(t *testing.T) {
	for n, m := range samples {
		b := encode(t, m)
		for i := range b {
			compareWithProtobuf(t, uint8(n), b[:i])
			for range 256 {
				b[i]++
				compareWithProtobuf(t, uint8(n), b)
			}
		}
	}
}

// randomize sets fields by their descriptors, so it includes those of a newer etcd API.
func randomize(r *rand.Rand, m protoreflect.Message, depth int) {
	for i := range m.Descriptor().Fields().Len() {
		switch f, n := m.Descriptor().Fields().Get(i), r.Uint64()>>r.IntN(65); {
		case r.IntN(2) == 0 || depth == 0:
		case f.IsList():
			for range r.IntN(3) {
				randomize(r, m.Mutable(f).List().AppendMutable().Message(), depth-1)
			}
		case f.Message() != nil:
			randomize(r, m.Mutable(f).Message(), depth-1)
		default:
			m.Set(f, protoreflect.ValueOf(map[protoreflect.Kind]any{
				protoreflect.BoolKind: true, protoreflect.EnumKind: protoreflect.EnumNumber(n), protoreflect.Int64Kind: int64(n),
				protoreflect.Uint64Kind: n, protoreflect.BytesKind: bytes.Repeat([]byte{byte(n)}, int(n%200)),
			}[f.Kind()]))
		}
	}
}

func TestEveryFieldIsCodedAsProtobufDoes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for n, like := range samples {
		var previous []byte
		for range 500 {
			m := like.ProtoReflect().New()
			randomize(r, m, 6)
			b := encode(t, m.Interface())
			compareWithProtobuf(t, uint8(n), b)
			compareWithProtobuf(t, uint8(n), append(previous, b...)) // the two merge
			previous = b
		}
	}
}

func TestEventsAreEncodedAsProtobufDoes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		e := &mvccpb.Event{Kv: new(mvccpb.KeyValue)}
		randomize(r, e.ProtoReflect(), 2)
		importmark.SetSource(e.Kv, r.Int64N(2))
		got, want := AppendEvent([]byte{1}, e.Type, e.Kv, e.PrevKv)[1:], encode(t, &pb.WatchResponse{Events: []*mvccpb.Event{e}})
		if !bytes.Equal(got, want) {
			t.Fatalf("%v: got %x, want %x", e, got, want)
		}
	}
}

func FuzzCodec(f *testing.F) {
	for n, m := range samples {
		f.Add(uint8(n), encode(f, m))
	}
	f.Fuzz(compareWithProtobuf)
}

func TestCommonMessagesAreDecodedDirectly(t *testing.T) {
	for _, m := range samples[:4] {
		var d decoder
		if d.message(encode(t, m), m.ProtoReflect().New().Interface()); d.declined {
			t.Errorf("%v is left to protobuf", m)
		}
	}
}

func TestSharedMemoryCannotGrowInPlace(t *testing.T) {
	var txn pb.TxnRequest
	if err := Unmarshal(encode(t, samples[0]), &txn); err != nil {
		t.Fatal(err)
	}
	if key := txn.Compare[0].Key; &key[0] != &txn.Success[0].GetRequestPut().Key[0] || cap(key) != len(key) {
		t.Error("the key of a guarded update is not shared, or can grow in place")
	}
	for size, want := range map[int]bool{4: false, 100: true} {
		put := &pb.PutRequest{Key: []byte("key"), Value: bytes.Repeat([]byte{1}, size), Lease: 1}
		b := encode(t, put)
		if err := UnmarshalOwned(b, put); err != nil {
			t.Fatal(err)
		}
		clear(b)
		if shared := put.Value[0] == 0; shared != want || shared && cap(put.Value) != size || string(put.Key) != "key" {
			t.Errorf("value of %d bytes: shared %v, capacity %d, key %q", size, shared, cap(put.Value), put.Key)
		}
	}
}

func TestRepeatedAnswersAreEncodedAsProtobufDoes(t *testing.T) {
	const put = `responses {response_put {header {revision: 7}}}`
	group := `responses {response_txn {header {} succeeded: true ` + put + put + `}}`
	r := rand.New(rand.NewPCG(1, 2))
	for _, op := range []string{put, group} {
		txn := parse(&pb.TxnResponse{}, `header {revision: 7 member_id: 1} succeeded: true `+strings.Repeat(op, minRepeated))
		if got, ok := MarshalRepeated(txn); !ok || !bytes.Equal(got, encode(t, txn)) {
			t.Fatalf("%v: got %x, %v", txn, got, ok)
		}
		for range 2000 {
			changed := proto.Clone(txn).(*pb.TxnResponse)
			alter(r, changed.ProtoReflect())
			if got, ok := MarshalRepeated(changed); ok && !bytes.Equal(got, encode(t, changed)) {
				t.Fatalf("%v: got %x", changed, got)
			}
		}
	}
}

// alter changes one message within m: it gets an unknown field, loses a field, or gets random ones.
func alter(r *rand.Rand, m protoreflect.Message) {
	f := m.Descriptor().Fields().Get(r.IntN(m.Descriptor().Fields().Len()))
	switch choice := r.IntN(12); {
	case choice == 0:
		m.SetUnknown([]byte{15 << 3, 1})
	case choice == 1:
		m.Clear(f)
	case f.Message() == nil || !m.Has(f):
		randomize(r, m, 1)
	case f.IsList():
		list := m.Mutable(f).List()
		alter(r, list.Get(r.IntN(list.Len())).Message())
	default:
		alter(r, m.Mutable(f).Message())
	}
}
