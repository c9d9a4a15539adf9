package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// hookedFile calls a function before each read.
type hookedFile struct {
	router.ScratchFile
	beforeRead func(offset int64) error
}

func (f hookedFile) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.beforeRead(offset); err != nil {
		return 0, err
	}
	return f.ScratchFile.ReadAt(p, offset)
}

// serveSpillingList returns a server, its client, and a list of 50 keys that is sent from a hookedFile.
func serveSpillingList(t *testing.T, beforeRead func(offset int64) error) (*Server, pb.KVClient, *pb.RangeRequest) {
	server, kv := serveWithoutMemory(t, scratch.Space{Dir: t.TempDir()})
	responses := server.cfg.Router.Responses()
	create := responses.CreateFile
	responses.CreateFile = func(principal string) (router.ScratchFile, error) {
		file, err := create(principal)
		return hookedFile{file, beforeRead}, err
	}
	for i := range 50 {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: make([]byte, 4000)}); err != nil {
			t.Fatal(err)
		}
	}
	return server, kv, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
}

func TestASlowScratchFileDelaysNoOtherCallOfItsConnection(t *testing.T) {
	reading, answer := make(chan bool, 1), make(chan bool)
	resume := sync.OnceFunc(func() { close(answer) })
	defer resume()
	var stalled atomic.Bool
	_, kv, list := serveSpillingList(t, func(offset int64) error {
		if offset > 0 && !stalled.Swap(true) {
			reading <- true
			<-answer
		}
		return nil
	})
	listed, put := make(chan *pb.RangeResponse, 1), make(chan error, 1)
	go func() {
		resp, _ := kv.Range(t.Context(), list) // An error shows as no keys.
		listed <- resp
	}()
	deadline.Receive(t, reading)
	go func() {
		_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("other")})
		put <- err
	}()
	if err := deadline.Receive(t, put); err != nil {
		t.Fatal(err)
	}
	resume()
	if resp := deadline.Receive(t, listed); len(resp.GetKvs()) != 50 {
		t.Errorf("the list has %d keys", len(resp.GetKvs()))
	}
}

func TestALostScratchFileFailsOnlyItsCall(t *testing.T) {
	var lostFrom atomic.Int64
	_, kv, list := serveSpillingList(t, func(offset int64) error {
		if offset >= lostFrom.Load() {
			return scratch.ErrNoSpace
		}
		return nil
	})
	for _, offset := range []int64{0, 100_000, 1 << 30} {
		lostFrom.Store(offset)
		resp, err := kv.Range(t.Context(), list)
		if whole := offset == 1<<30; (err == nil) != whole || whole && len(resp.Kvs) != 50 {
			t.Errorf("lost from byte %d: %d keys, %v", offset, len(resp.GetKvs()), err)
		}
	}
}

func TestALostScratchFileBreaksOffTheGatewaysAnswer(t *testing.T) {
	var lostFrom atomic.Int64
	server, _, list := serveSpillingList(t, func(offset int64) error {
		if offset >= lostFrom.Load() {
			return scratch.ErrNoSpace
		}
		return nil
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(l) // It ends with the server.
	addr := l.Addr().String()
	const path = "/v3/kv/range"
	body := protojson.Format(list)
	readAll := func(resp *http.Response, err error) error {
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		return err
	}
	shared := newHTTP2Client(t, addr)
	for _, offset := range []int64{0, 100_000, 1 << 30} {
		lostFrom.Store(offset)
		socket, _, err := websocket.DefaultDialer.Dial("ws://"+addr+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		if err := socket.WriteMessage(websocket.TextMessage, []byte(body)); err != nil {
			t.Fatal(err)
		}
		_, _, socketErr := socket.ReadMessage()
		if websocket.IsCloseError(socketErr, websocket.CloseNormalClosure) {
			socketErr = nil
		}
		for transport, err := range map[string]error{
			"HTTP/1.1":  readAll(http.Post("http://"+addr+path, "application/json", strings.NewReader(body))),
			"HTTP/2":    readAll(shared.try(t, http.MethodPost, path, "application/json", strings.NewReader(body))),
			"WebSocket": socketErr,
		} {
			if whole := offset == 1<<30; (err == nil) != whole {
				t.Errorf("%s, lost from byte %d: error %v", transport, offset, err)
			}
		}
	}
}
