package proxy

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/codec/fields"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/internal/spill"
	"github.com/hawser-kv/hawser/proxy/traffic"
)

// sampling offers the operations of one client to the sampler.
type sampling struct {
	// sampler is nil if the server keeps no statistics.
	sampler *traffic.Sampler
	ctx     context.Context
	user    string
}

func (c *Config) sampler() *traffic.Sampler {
	if c.Inspector == nil {
		return nil
	}
	return c.Inspector.Sampler
}

// offer takes an operation whose request and response have so many bytes of keys and values.
func (s sampling) offer(kind traffic.Kind, key, end []byte, bytes int) {
	if s.sampler == nil {
		return
	}
	if ticket, ok := s.sampler.Draw(kind, bytes); ok {
		s.record(ticket, key, len(end) > 0)
	}
}

func (s sampling) record(ticket traffic.Ticket, key []byte, isRange bool) {
	s.sampler.Record(ticket, traffic.Operation{Key: key, IsRange: isRange, Address: clientAddress(s.ctx), User: s.user})
}

// clientAddress returns where a request came from. The lock and election services are "internal".
func clientAddress(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return "unknown"
	}
	switch p.Addr.Network() {
	case "unix":
		return "unix"
	case inProcessNetwork:
		from := metadata.ValueFromIncomingContext(ctx, "x-forwarded-for")
		if len(from) == 0 {
			return "internal"
		}
		// The gateway appends the address that it saw, without a port, to what the client claims.
		hops := from[len(from)-1]
		host := strings.TrimSpace(hops[strings.LastIndexByte(hops, ',')+1:])
		if strings.Contains(host, ":") {
			return "[" + host + "]"
		}
		return host
	}
	return p.Addr.String()
}

// request takes a request with its result, which is nil if it failed.
func (s sampling) request(req *mvcc.Request, res *mvcc.Result) {
	if res == nil {
		res = &mvcc.Result{}
	}
	switch {
	case req.Range != nil:
		s.read(req.Range, res.Range)
	case req.Put != nil:
		s.put(req.Put)
	case req.DeleteRange != nil:
		s.delete(req.DeleteRange)
	case req.Txn != nil:
		s.txn(req.Txn, res.Txn)
	}
}

func (s sampling) read(r *pb.RangeRequest, resp *pb.RangeResponse) {
	bytes := spill.Bytes(resp)
	for _, kv := range resp.GetKvs() {
		bytes += len(kv.Key) + len(kv.Value)
	}
	s.offer(traffic.Read, r.GetKey(), r.GetRangeEnd(), bytes)
}

func (s sampling) put(r *pb.PutRequest) {
	s.offer(traffic.Write, r.GetKey(), nil, len(r.GetKey())+len(r.GetValue()))
}

func (s sampling) delete(r *pb.DeleteRangeRequest) {
	s.offer(traffic.Write, r.GetKey(), r.GetRangeEnd(), len(r.GetKey()))
}

// txn takes the operations of the branch that ran. Without any, the compares count as reads.
func (s sampling) txn(r *pb.TxnRequest, resp *pb.TxnResponse) {
	ops := r.GetSuccess()
	if resp != nil && !resp.Succeeded {
		ops = r.GetFailure()
	}
	if len(ops) == 0 {
		for _, c := range r.GetCompare() {
			s.offer(traffic.Read, c.GetKey(), c.GetRangeEnd(), 0)
		}
	}
	for i, op := range ops {
		var result *pb.ResponseOp
		if i < len(resp.GetResponses()) {
			result = resp.Responses[i]
		}
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			s.read(op.RequestRange, result.GetResponseRange())
		case *pb.RequestOp_RequestPut:
			s.put(op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			s.delete(op.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			s.txn(op.RequestTxn, result.GetResponseTxn())
		}
	}
}

// sampledWatch is the Watch service with its events offered to the sampler.
type sampledWatch struct {
	pb.WatchServer
	sampler *traffic.Sampler
	guard   *Guard
}

func (c *Config) sampledWatch() pb.WatchServer {
	if c.Inspector == nil {
		return c.Watch
	}
	return sampledWatch{c.Watch, c.Inspector.Sampler, c.Guard}
}

func (w sampledWatch) Watch(stream pb.Watch_WatchServer) error {
	return w.WatchServer.Watch(&sampledStream{Watch_WatchServer: stream, sampling: sampling{sampler: w.sampler, ctx: stream.Context()}, guard: w.guard})
}

type sampledStream struct {
	pb.Watch_WatchServer
	sampling
	guard *Guard
}

func (s *sampledStream) Send(r *pb.WatchResponse) error {
	if r.Created && !r.Canceled && s.user == "" {
		c, _ := s.guard.who(s.ctx) // it has just admitted the watch
		s.user = c.User
	}
	for _, e := range r.Events {
		key := e.Kv.GetKey()
		s.offer(traffic.Watch, key, nil, len(key)+len(e.Kv.GetValue())+len(e.PrevKv.GetValue()))
	}
	return s.Watch_WatchServer.Send(r)
}

// SendMsg decodes only the keys of the sampled events of a packed response.
func (s *sampledStream) SendMsg(m any) error {
	if p, ok := m.(*packedResponse); ok {
		for _, events := range p.events {
			s.packed(events)
		}
	}
	return s.Watch_WatchServer.SendMsg(m)
}

func (s *sampledStream) packed(events []byte) {
	for len(events) > 0 {
		_, _, tag := protowire.ConsumeTag(events)
		encoded, n := protowire.ConsumeBytes(events[max(tag, 0):])
		if tag < 0 || n < 0 {
			return
		}
		events = events[tag+n:]
		if ticket, ok := s.sampler.Draw(traffic.Watch, len(encoded)); ok {
			const eventKv, kvKey = 2, 1
			s.record(ticket, fields.Find(fields.Find(encoded, eventKv), kvKey), false)
		}
	}
}
