package gateway

import (
	"bytes"
	"encoding/json"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// marshaler writes and reads JSON as etcd's gateway does: fields have their names of the
// API and are left out when they are not set; in requests camelCase is read, too, and
// what is not known is ignored.
type marshaler struct{ runtime.JSONPb }

func newMarshaler() *marshaler {
	return &marshaler{runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
		UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
	}}
}

// Delimiter is empty, because each message of a stream has its own newline. Written separately, that
// could become a chunk of HTTP, which some clients take for a message.
func (*marshaler) Delimiter() []byte { return nil }

// Marshal makes an answer once, or twice in a stream; JSONPb copies it up to four times.
func (m *marshaler) Marshal(v any) ([]byte, error) {
	if answer, ok := v.(proto.Message); ok {
		return m.marshal(answer)
	}
	if message, ok := v.(map[string]any); ok && len(message) == 1 { // of a stream
		if result, ok := message["result"].(proto.Message); ok {
			return m.marshalResult(result)
		}
	}
	text, err := m.JSONPb.Marshal(v) // an error in a stream
	return append(text, '\n'), err
}

func (m *marshaler) marshal(answer proto.Message) ([]byte, error) {
	size := proto.Size(answer)
	// There is room for most answers, of which bytes in base64 are the most.
	return m.MarshalAppend(make([]byte, 0, size+size/2+512), answer)
}

// marshalResult leaves out the spaces that protojson writes in some builds: a stream of
// etcd's never has them, so there are scripts that expect none.
func (m *marshaler) marshalResult(result proto.Message) ([]byte, error) {
	spaced, err := m.marshal(result)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	out.Grow(len(spaced) + 16)
	out.WriteString(`{"result":`)
	err = json.Compact(&out, spaced)
	out.WriteString("}\n")
	return out.Bytes(), err
}

// NewDecoder reads messages, which are a request's body. When one is no message it reads
// what is left of the body, or nobody would notice that the client leaves.
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	decoder := m.JSONPb.NewDecoder(r)
	body, ok := r.(*requestBody)
	if !ok {
		return decoder
	}
	return runtime.DecoderFunc(func(v any) error {
		body.read = 0
		var err error
		if txn, ok := v.(*pb.TxnRequest); ok {
			err = m.decodeTxn(body, txn)
		} else {
			err = decoder.Decode(v)
		}
		if err != nil {
			_, _ = io.Copy(io.Discard, body) // its error has ended the call
		}
		return err
	})
}
