package bulk

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/compat"
)

// write sends a request that must succeed to one member and to etcd. Hawser goes first, because
// its revision says how many etcd has to skip.
func (r *run) write(kind compat.Kind, request proto.Message) proto.Message {
	op, s := compat.Op{Kind: kind, Request: request}, r.anyMember()
	got := s.Call(r.t.Context(), op)
	if got.Code() != codes.OK {
		r.t.Fatalf("%s answers %s to %s", s.member.Name, got, op)
	}
	r.advance(headerOf(got), changesKeys(got.Response()))
	r.compare(op, s, r.etcd.CallReference(r.t.Context(), op), got)
	return got.Response()
}

// read sends a request to etcd and to every running member, and returns their common reply.
func (r *run) read(kind compat.Kind, request proto.Message) compat.Reply {
	op := compat.Op{Kind: kind, Request: request}
	want := r.etcd.CallReference(r.t.Context(), op)
	for _, s := range r.members {
		got := s.Call(r.t.Context(), op)
		if got.Code() == codes.OK && r.advance(headerOf(got), false) {
			want = r.etcd.CallReference(r.t.Context(), op)
		}
		if kind == compat.LeaseTimeToLive && got.Code() == codes.OK {
			// As in etcd, this header has the revision that the member knows, which may lag.
			headerOf(got).Revision = r.history.current
			// An election adds its timeout to every lease, as it would in etcd.
			if lease := got.Response().(*pb.LeaseTimeToLiveResponse); lease.TTL <= lease.GrantedTTL+maxElectionSeconds {
				lease.TTL = min(lease.TTL, lease.GrantedTTL)
			}
		}
		r.compare(op, s, want, got)
	}
	return want
}

// askEtcd sends a request that must succeed to etcd alone.
func (r *run) askEtcd(op compat.Op) proto.Message {
	reply := r.etcd.Call(r.t.Context(), op)
	if reply.Code() != codes.OK {
		r.t.Fatalf("etcd answers %s to %s", reply, op)
	}
	return reply.Response()
}

// compare fails the test unless a member's reply is etcd's.
func (r *run) compare(op compat.Op, s *server, want, got compat.Reply) {
	r.stats.Replies++
	if (op.Kind == compat.Range || op.Kind == compat.Txn) && want.Code() == codes.OK && got.Code() == codes.OK {
		allowTiesByKey(op.Request, want.Response(), got.Response())
	}
	if lines := compat.DiffReplies(op.Request, want, got); len(lines) > 0 {
		r.t.Fatalf("at revision %d, the answers differ (etcd | %s):\n%s\nrequest: %s",
			r.history.current, s.member.Name, strings.Join(lines, "\n"), op)
	}
}

func headerOf(reply compat.Reply) *pb.ResponseHeader {
	return reply.Response().(interface{ GetHeader() *pb.ResponseHeader }).GetHeader()
}

// changesKeys reports whether the request behind a response took a revision.
func changesKeys(response proto.Message) bool {
	switch response := response.(type) {
	case *pb.PutResponse, *pb.LeaseRevokeResponse: // revokeLease never revokes an empty lease
		return true
	case *pb.DeleteRangeResponse:
		return response.Deleted > 0
	case *pb.TxnResponse:
		return slices.ContainsFunc(response.GetResponses(), func(op *pb.ResponseOp) bool {
			return op.GetResponsePut() != nil || op.GetResponseDeleteRange().GetDeleted() > 0 || changesKeys(op.GetResponseTxn())
		})
	}
	return false
}
