package remote

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Each well-formed request is carried out; with another cluster, or without a range, it
// is refused before the ranges hear of it.
func TestRequestsAreCheckedFirst(t *testing.T) {
	for name, m := range requests() {
		ranges := newStrict(t)
		s := NewServer(Config{ClusterID: remoteCluster, Ranges: ranges, Transfer: ranges.transfer})
		ask := func(m proto.Message) error {
			b, err := proto.Marshal(m)
			if err != nil {
				t.Fatal(err)
			}
			_, err = call(s, methodOf(t, name), b)
			return err
		}
		if err := ask(m); err != nil || ranges.asked == 0 {
			t.Errorf("%s: %v, asked %d times", name, err, ranges.asked)
		}
		ranges.asked = 0
		fields := m.ProtoReflect().Descriptor().Fields()
		for _, change := range []func(proto.Message){
			func(m proto.Message) {
				m.ProtoReflect().Clear(fields.ByName("cluster_id"))
			},
			func(m proto.Message) {
				for _, name := range []protoreflect.Name{"range_id", "piece", "pieces"} {
					if f := fields.ByName(name); f != nil {
						m.ProtoReflect().Clear(f)
					}
				}
			},
		} {
			other := proto.Clone(m)
			change(other)
			if c := status.Code(ask(other)); c != codes.FailedPrecondition && c != codes.InvalidArgument {
				t.Errorf("%s: %v is not refused", name, other)
			}
		}
		if ranges.asked != 0 {
			t.Errorf("%s: asked after a refusal", name)
		}
	}
}

func TestReadIsBounded(t *testing.T) {
	s := NewServer(Config{ClusterID: remoteCluster, Ranges: newStrict(t)})
	m := requests()["Read"].(*rangepb.ReadRequest)
	outside := &rangepb.KeySpan{Start: []byte("k1"), End: []byte("k8")}
	for name, bad := range map[string]func(m *rangepb.ReadRequest){
		"outside the piece": func(m *rangepb.ReadRequest) { m.Ops[2].Span = outside },
		"below the limit":   func(m *rangepb.ReadRequest) { m.Ops[2].Limit = -1 },
		"nothing":           func(m *rangepb.ReadRequest) { m.Ops = nil },
		"too much": func(m *rangepb.ReadRequest) {
			m.Ops = make([]*rangepb.ReadOp, rangewire.MaxReadOps+1)
		},
		"a revision below 0": func(m *rangepb.ReadRequest) { m.Revision = -1 },
	} {
		other := proto.CloneOf(m)
		bad(other)
		if _, err := s.Read(t.Context(), other); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
	// A response that is full ends with the rows it has, and says that there are more.
	m.MaxBytes = 1
	out, err := s.Read(t.Context(), m)
	if err != nil || len(out.Results) != 1 {
		t.Fatalf("%v, %v", out, err)
	}
	m.Ops = m.Ops[3:]
	out, err = s.Read(t.Context(), m)
	if err != nil || len(out.Results) != 1 || out.Results[0].Count != 1 || !out.Results[0].More {
		t.Errorf("%v, %v", out, err)
	}
	rows, err := rangewire.DecodeRows(out.Results[0].Rows)
	if err != nil || !bytes.Equal(rows[0].Key, []byte("k1")) {
		t.Errorf("%v, %v", rows, err)
	}
}
