package proxy

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// eventList is a history in revision order.
type eventList []mvcc.Event

// with adds some revisions, each of which updates some keys.
func (l eventList) with(revisions, keys, valueBytes int) eventList {
	value := make([]byte, valueBytes)
	for range revisions {
		revision := l.newest() + 1
		for i := range keys {
			kv := &mvccpb.KeyValue{Key: fmt.Appendf(nil, "k%d.%06d", revision, i), Value: value, CreateRevision: 1, ModRevision: revision, Version: 2}
			l = append(l, mvcc.Event{Revision: revision, Sub: uint32(i), Kv: kv})
		}
	}
	return l
}

func (l eventList) newest() int64 {
	if len(l) == 0 {
		return 1
	}
	return l[len(l)-1].Revision
}

func (l eventList) Scan(s *watch.Scan) error {
	for _, e := range l {
		if e.Revision <= s.After || e.Revision > s.UpTo {
			continue
		}
		if want, more := s.Walk(mvcc.EventRow{Key: e.Kv.Key, Revision: e.Revision, Delete: e.Delete}); !more {
			break
		} else if want {
			if err := s.Take(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// listVersions is the watch.Versions of a list whose events lack their previous versions.
type listVersions struct {
	events   eventList
	previous func(key []byte) *mvccpb.KeyValue
}

func (v listVersions) Previous(key []byte, _ int64) (*mvccpb.KeyValue, error) {
	return v.previous(key), nil
}

func (v listVersions) Reread(span rangepb.Span, from mvcc.Place, _ bool, visit func(*mvcc.Event) bool) error {
	for _, e := range v.events {
		if e.Revision == from.Revision && e.Sub >= from.Sub && span.Contains(e.Kv.Key) && !visit(&e) {
			break
		}
	}
	return nil
}

// watchCase is a watch of all of some events, on a server with the least memory for responses.
type watchCase struct {
	events eventList
	// live events are released in one step after the watcher was created. Others are history.
	live bool
	// previousBytes is the size of the previous values, which the watcher asks for unless it is 0.
	previousBytes int
	fragment      bool
}

// watchOpener creates a watcher, and returns the function that receives its responses.
type watchOpener func(t *testing.T, addr string, r *pb.WatchRequest) func() (*pb.WatchResponse, error)

// run returns the responses that have events.
func (c watchCase) run(t *testing.T, open watchOpener) []*pb.WatchResponse {
	t.Helper()
	current := c.events.newest()
	if c.live {
		current = 1
	}
	service := newWatchService(watch.NewFrontier(), watch.Config{History: c.events})
	service.Loaded(rangepb.Span{}, current)
	t.Cleanup(startWatch(service))
	service.Cut(&placementpb.Cut{Revision: current, First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
	responses := router.NewResponses(router.MinResponseBytes)
	previous := make([]byte, c.previousBytes)
	server := newWatchServer(watchConfig{
		Service: service, Responses: responses, FragmentBytes: 10 << 20,
		Current: func(context.Context, uint64) (int64, int64, error) { return current, -1, nil },
		Versions: listVersions{c.events, func(key []byte) *mvccpb.KeyValue {
			return &mvccpb.KeyValue{Key: key, Value: previous, Version: 1}
		}},
	})
	_, addr := startWithWatch(t, newBackend(t, router.Config{Responses: responses}), server, func(cfg *Config) { cfg.Scratch = scratch.Space{Dir: t.TempDir()} })
	create := &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: 2, PrevKv: c.previousBytes > 0, Fragment: c.fragment}
	next := open(t, addr, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	if r, err := next(); err != nil || !r.Created {
		t.Fatalf("first response: %v, %v", r, err)
	}
	if c.live {
		service.Applied(rangepb.FeedChunk{RangeID: 1, After: 1, UpTo: c.events.newest()}, c.events)
		service.Cut(&placementpb.Cut{Revision: c.events.newest(), Marks: []*placementpb.Mark{{RangeId: 1, Revision: c.events.newest()}}})
	}
	got := c.receive(t, next)
	limit := time.Now().Add(time.Minute)
	for tick := time.Tick(time.Millisecond); ; <-tick {
		if held, _ := responses.Held(); held == 0 {
			return got
		} else if time.Now().After(limit) {
			t.Fatalf("%d bytes stay held", held)
		}
	}
}

// receive checks that all events arrive in order, and that a client can resume after any response's header.
func (c watchCase) receive(t *testing.T, next func() (*pb.WatchResponse, error)) (got []*pb.WatchResponse) {
	t.Helper()
	for rest := c.events; len(rest) > 0; {
		r, err := next()
		if err != nil {
			t.Fatalf("with %d of %d events to come: %v", len(rest), len(c.events), err)
		}
		var last int64
		for _, e := range r.Events {
			if want := rest[0].Kv; string(e.Kv.Key) != string(want.Key) || len(e.Kv.Value) != len(want.Value) || len(e.PrevKv.GetValue()) != c.previousBytes {
				t.Fatalf("got key %s with %d bytes after %d, want %s", e.Kv.Key, len(e.Kv.Value), len(e.PrevKv.GetValue()), want.Key)
			}
			last = e.Kv.ModRevision
			rest = rest[1:]
		}
		if !r.Fragment && (r.Header.Revision != last || len(rest) > 0 && rest[0].Revision == last) {
			t.Fatalf("a response with the header %d ends at or within revision %d", r.Header.Revision, last)
		}
		got = append(got, r)
	}
	return got
}

// overGRPC is a client with the given options, and otherwise gRPC's defaults.
func overGRPC(opts ...grpc.CallOption) watchOpener {
	return func(t *testing.T, addr string, r *pb.WatchRequest) func() (*pb.WatchResponse, error) {
		stream, err := pb.NewWatchClient(dial(t, addr)).Watch(deadline.Context(t), opts...)
		if err == nil {
			err = stream.Send(r)
		}
		if err != nil {
			t.Fatal(err)
		}
		return stream.Recv
	}
}

func parseResult(message []byte) (*pb.WatchResponse, error) {
	var wrapped struct{ Result json.RawMessage }
	if err := json.Unmarshal(message, &wrapped); err != nil || wrapped.Result == nil {
		return nil, fmt.Errorf("%.200q is not one result: %v", message, err)
	}
	r := new(pb.WatchResponse)
	return r, protojson.Unmarshal(wrapped.Result, r)
}

// overChunks takes each chunk of HTTP/1.1 for a message, as etcd3gw does.
func overChunks(t *testing.T, addr string, r *pb.WatchRequest) func() (*pb.WatchResponse, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(deadline.Context(t), func() { conn.Close() })
	body := protojson.Format(r)
	_, err = fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: hawser\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	answer := bufio.NewReader(conn)
	for line := ""; err == nil && line != "\r\n"; {
		line, err = answer.ReadString('\n')
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() (*pb.WatchResponse, error) {
		var length int
		if _, err := fmt.Fscanf(answer, "%x\r\n", &length); err != nil {
			return nil, err
		}
		chunk := make([]byte, length+2)
		if _, err := io.ReadFull(answer, chunk); err != nil {
			return nil, err
		}
		if end := string(chunk[max(length-2, 0):]); end != "}\n\r\n" {
			return nil, fmt.Errorf("a chunk of %d bytes ends with %q", length, end)
		}
		return parseResult(chunk)
	}
}

// overLines reads lines of HTTP/2 up to some length.
func overLines(most int) watchOpener {
	return func(t *testing.T, addr string, r *pb.WatchRequest) func() (*pb.WatchResponse, error) {
		lines := bufio.NewScanner(newHTTP2Client(t, addr).send(t, http.MethodPost, "/v3/watch", "", strings.NewReader(protojson.Format(r))).Body)
		lines.Buffer(nil, most)
		return func() (*pb.WatchResponse, error) {
			if !lines.Scan() {
				return nil, fmt.Errorf("no line: %v", lines.Err())
			}
			return parseResult(lines.Bytes())
		}
	}
}

// overWebSocket reads messages up to some length.
func overWebSocket(most int64) watchOpener {
	return func(t *testing.T, addr string, r *pb.WatchRequest) func() (*pb.WatchResponse, error) {
		conn, _, err := websocket.DefaultDialer.Dial("ws://"+addr+"/v3/watch", nil)
		if err != nil {
			t.Fatal(err)
		}
		context.AfterFunc(deadline.Context(t), func() { conn.Close() })
		conn.SetReadLimit(most)
		if err := conn.WriteMessage(websocket.TextMessage, []byte(protojson.Format(r))); err != nil {
			t.Fatal(err)
		}
		return func() (*pb.WatchResponse, error) {
			_, message, err := conn.ReadMessage()
			if err != nil {
				return nil, err
			}
			return parseResult(message)
		}
	}
}

func TestJoinedRevisionsFitADefaultClient(t *testing.T) {
	var none eventList
	for name, c := range map[string]watchCase{
		"held back":                       {live: true, events: none.with(44, 1, 200_000)},
		"held back, in fragments":         {live: true, events: none.with(44, 1, 200_000), fragment: true},
		"held back, around a large one":   {live: true, events: none.with(3, 1, 300_000).with(1, 4, 1_000_000).with(3, 1, 300_000)},
		"held back, with previous values": {live: true, events: none.with(30, 2, 1), previousBytes: 200_000},
		"history, with previous values":   {events: none.with(30, 2, 1), previousBytes: 200_000},
		"history, before a large one":     {events: none.with(3, 1, 300_000).with(1, 40, 100_000).with(1, 1, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			if got := c.run(t, overGRPC()); len(got) > 6 {
				t.Errorf("%d responses: too few revisions are joined", len(got))
			}
		})
	}
}

func TestJoinedRevisionsFitTheGatewaysClients(t *testing.T) {
	var none eventList
	for transport, open := range map[string]watchOpener{"chunks": overChunks, "lines": overLines(bufio.MaxScanTokenSize), "WebSocket": overWebSocket(32 << 10)} {
		t.Run(transport, func(t *testing.T) {
			if got := (watchCase{live: true, events: none.with(160, 2, 600)}).run(t, open); len(got) != 160 {
				t.Errorf("%d responses for 160 live revisions", len(got))
			}
			if got := (watchCase{events: none.with(900, 1, 1)}).run(t, open); len(got) > 20 {
				t.Errorf("%d responses for 900 small revisions of history", len(got))
			}
			watchCase{events: none.with(40, 1, 1), previousBytes: 5000}.run(t, open)
		})
	}
}

// The larger revision exceeds the memory of responses, and the smaller one a quarter of it.
func TestALargeRevisionArrivesOverEveryTransport(t *testing.T) {
	var none eventList
	for transport, open := range map[string]watchOpener{
		"gRPC": overGRPC(grpc.MaxCallRecvMsgSize(1 << 30)), "chunks": overChunks, "lines": overLines(1 << 30), "WebSocket": overWebSocket(1 << 30),
	} {
		t.Run(transport, func(t *testing.T) {
			watchCase{live: true, events: none.with(1, 5, 1<<20).with(1, 1, 1)}.run(t, open)
			if !testing.Short() || transport == "chunks" {
				watchCase{events: none.with(1, 17, 1).with(1, 1, 1), previousBytes: 1 << 20}.run(t, open)
			}
		})
	}
}

// relayServer sends some events as one response of a moving tenant's source.
type relayServer struct {
	*watchServer
	events eventList
}

func (s relayServer) Watch(stream pb.Watch_WatchServer) error {
	w := s.open(stream, nil)
	owner, err := s.Guard.Who(stream.Context())
	if err != nil {
		return err
	}
	if err := w.owner.Bind(stream.Context(), owner); err != nil {
		return err
	}
	r := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: s.events.newest()}}
	for _, e := range s.events {
		r.Events = append(r.Events, &mvccpb.Event{Kv: e.Kv})
	}
	if err := w.SendAs(stream.Context(), watch.Relayed(r, false), tenant.Space{}); err != nil {
		return err
	}
	<-stream.Context().Done()
	return nil
}

func TestRelayedRevisionsFitADefaultClient(t *testing.T) {
	c := watchCase{events: eventList{}.with(250, 2, 10_000)}
	b := newBackend(t, router.Config{})
	_, addr := startWithWatch(t, b, relayServer{newEmptyWatchServer(b.router.Responses()), c.events})
	for _, open := range []watchOpener{overGRPC(), overWebSocket(32 << 10)} {
		c.receive(t, open(t, addr, new(pb.WatchRequest)))
	}
}
