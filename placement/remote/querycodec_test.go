package remote

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// samples returns a query and its answer, which must be decoded directly.
func samples(tb testing.TB) [][]byte {
	request, err := proto.Marshal(&placementpb.ToSequencer{ClusterId: 1 << 63, NodeId: 2, Session: 3, Probe: 4, Body: &placementpb.ToSequencer_Query{
		Query: &placementpb.Query{Id: 5, Permit: 6, Ranges: []*placementpb.RangeEpoch{{RangeId: 7, Epoch: 8}}}}})
	answer, answerErr := proto.Marshal(&placementpb.FromSequencer{ClusterId: 1, Epoch: 2, Session: 3, CheckTerm: true, Body: &placementpb.FromSequencer_Query{
		Query: &placementpb.QueryAnswer{Id: 5, Revision: 400, Compacted: -1, Marks: []int64{300}}}})
	if err := errors.Join(err, answerErr); err != nil || decodeQuery(request) == nil || decodeQueryAnswer(answer) == nil {
		tb.Fatalf("decoded directly: %v and %v; %v", decodeQuery(request), decodeQueryAnswer(answer), err)
	}
	return [][]byte{request, answer}
}

func compareWithProtobuf(t *testing.T, b []byte) {
	check := func(got proto.Message, err error) {
		want := got.ProtoReflect().New().Interface()
		if wantErr := proto.Unmarshal(b, want); (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
			t.Fatalf("%x: got %v, %v; want %v, %v", b, got, err, want, wantErr)
		}
	}
	check(decodeRequest(b))
	check(decodeAnswer(b))
}

func TestQueriesAreDecodedAsProtobufDoes(t *testing.T) {
	for _, b := range samples(t) {
		for i := range b {
			compareWithProtobuf(t, b[:i])
			for range 256 {
				b[i]++
				compareWithProtobuf(t, b)
			}
		}
	}
}

func FuzzQueries(f *testing.F) {
	for _, b := range samples(f) {
		f.Add(b)
	}
	f.Fuzz(compareWithProtobuf)
}
