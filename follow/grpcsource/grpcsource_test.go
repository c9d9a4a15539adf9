package grpcsource

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

func TestBadSettingsAreRejectedWithoutQuotingThem(t *testing.T) {
	const secret = "hunter2"
	at := func(endpoints ...string) *adminpb.FollowSource { return &adminpb.FollowSource{Endpoints: endpoints} }
	local := []string{"127.0.0.1:1"}
	for i, settings := range []*adminpb.FollowSource{
		nil, at(""), at("127.0.0.1"), at(":1"), at("127.0.0.1:0"), at("127.0.0.1:99999"), at("unix://" + secret),
		at("http://root:" + secret + "@127.0.0.1:1"), at("root:" + secret + "@127.0.0.1:1"), at("http://127.0.0.1:1/" + secret),
		at("http://127.0.0.1:1", "https://127.0.0.1:2"), at(slices.Repeat(local, maxEndpoints+1)...),
		{Endpoints: []string{"http://127.0.0.1:1"}, InsecureSkipVerify: true},
		{Endpoints: local, CaPem: []byte(secret)},
		{Endpoints: local, KeyPem: []byte(secret)},
		{Endpoints: local, Password: secret},
	} {
		if _, err := Open(settings); err == nil || strings.Contains(err.Error(), secret) {
			t.Errorf("case %d: %v", i, err)
		}
	}
	all, err := endpointsOf(&adminpb.FollowSource{Endpoints: []string{"[::1]:1", "https://localhost:2/"}, InsecureSkipVerify: true})
	if err != nil || all[0].tls == nil || all[1].tls == nil || all[0].address != "[::1]:1" || all[1].address != "localhost:2" {
		t.Errorf("got %v, %v", all, err)
	}
}

func TestAResponseOfAnotherClusterIsRejected(t *testing.T) {
	for cluster, rejected := range map[uint64]bool{7: false, 8: true} {
		err := fromSource(&adminpb.FollowSource{ClusterId: 7})(t.Context(), "", nil, new(pb.PutResponse), nil, func(_ context.Context, _ string, _, resp any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
			resp.(*pb.PutResponse).Header = &pb.ResponseHeader{ClusterId: cluster}
			return nil
		})
		if (err != nil) != rejected {
			t.Errorf("cluster %d: %v", cluster, err)
		}
	}
}

// replay is a watch that receives fixed messages.
type replay struct {
	pb.Watch_WatchClient
	messages [][]byte
}

func (r *replay) RecvMsg(m any) error {
	if len(r.messages) == 0 {
		return io.EOF
	}
	data := r.messages[0]
	r.messages = r.messages[1:]
	return rawCodec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(data[:len(data)/2]), mem.SliceBuffer(data[len(data)/2:])}, m)
}

func encode(t *testing.T, responses ...*pb.WatchResponse) (messages [][]byte) {
	for _, r := range responses {
		data, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		messages = append(messages, data)
	}
	return messages
}

// receive returns the batches of a stream, and the error that ends it.
func receive(t *testing.T, hawser bool, messages [][]byte) (batches []standby.SourceChanges, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	w := &stream{member: new(member), takesProgress: hawser, watch: &replay{messages: messages}, queue: newQueue(largeBuffer)}
	go func() { w.queue.fail(w.receive(ctx)) }()
	background.Run(ctx, func(task *background.Task) {
		for err == nil {
			var changes standby.SourceChanges
			if changes, err = w.Next(task, time.Minute); err == nil {
				batches = append(batches, changes)
			}
		}
	})
	return batches, err
}

func eventsAt(revision int64, n int) (events []*mvccpb.Event) {
	for i := range n {
		events = append(events, &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: fmt.Append(nil, i), ModRevision: revision}})
	}
	return events
}

func TestALargeRevisionArrivesInBoundedBatches(t *testing.T) {
	want := slices.Concat(eventsAt(5, 1), eventsAt(6, 100_000))
	batches, err := receive(t, false, encode(t, &pb.WatchResponse{Events: want}))
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	var got []*mvccpb.Event
	for _, b := range batches {
		got = append(got, b.Events...)
		if complete := len(got) == len(want); len(b.Events)*eventOverhead > largeBuffer+partBytes || complete != (b.Through == 6) {
			t.Errorf("a batch of %d events, up to number %d, is complete through %d", len(b.Events), len(got), b.Through)
		}
	}
	if !slices.EqualFunc(got, want, func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) }) {
		t.Errorf("got %d events of %d, or others", len(got), len(want))
	}
}

func TestWhatCompletesARevision(t *testing.T) {
	created, fragment := &pb.WatchResponse{Created: true}, &pb.WatchResponse{Events: eventsAt(6, 2), Fragment: true}
	progress := &pb.WatchResponse{WatchId: progressID, Header: &pb.ResponseHeader{Revision: 9}}
	for name, c := range map[string]struct {
		hawser    bool
		responses []*pb.WatchResponse
		through   int64
	}{
		"a fragment":                  {true, []*pb.WatchResponse{created, fragment}, 5},
		"the last fragment":           {true, []*pb.WatchResponse{created, fragment, {Events: eventsAt(6, 1)}}, 6},
		"the header of events":        {true, []*pb.WatchResponse{created, {Events: eventsAt(6, 1), Header: progress.Header}}, 6},
		"progress":                    {true, []*pb.WatchResponse{created, progress}, 9},
		"progress between fragments":  {true, []*pb.WatchResponse{created, fragment, progress}, 5},
		"progress before the watcher": {true, []*pb.WatchResponse{progress, created}, 0},
		"etcd's progress":             {false, []*pb.WatchResponse{created, progress}, 0},
	} {
		batches, err := receive(t, c.hawser, encode(t, c.responses...))
		var through int64
		for _, b := range batches {
			through = b.Through
		}
		if through != c.through || !errors.Is(err, io.EOF) {
			t.Errorf("%s: complete through %d (%v), want %d", name, through, err, c.through)
		}
	}
}

func TestASnapshotThatStallsFails(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	parts := 0
	recv := unlessIdle(func() (int, error) {
		if parts++; parts > 1 {
			<-ctx.Done()
		}
		return parts, ctx.Err()
	}, cancel, time.Minute, time.Millisecond)
	if _, err := recv(); err != nil {
		t.Fatal(err)
	}
	if _, err := recv(); err == nil || !strings.Contains(err.Error(), "nothing for 1ms") {
		t.Errorf("got %v", err)
	}
}

func TestWhatEndsAStream(t *testing.T) {
	from := func(cluster uint64) *pb.WatchResponse {
		return &pb.WatchResponse{Header: &pb.ResponseHeader{ClusterId: cluster}}
	}
	whole := encode(t, &pb.WatchResponse{Events: eventsAt(6, 1)})[0]
	for want, messages := range map[string][][]byte{
		"compacted at revision 7":  encode(t, &pb.WatchResponse{Canceled: true, CompactRevision: 7}),
		"cancelled the watch: why": encode(t, &pb.WatchResponse{Canceled: true, CancelReason: "why"}),
		"answered in place":        encode(t, from(1), from(2)),
		"has no key":               encode(t, &pb.WatchResponse{Events: []*mvccpb.Event{{}}}),
		"malformed":                {whole[:len(whole)-1]},
	} {
		if batches, err := receive(t, false, messages); len(batches) > 0 || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v and %v, want %q", batches, err, want)
		}
	}
}
