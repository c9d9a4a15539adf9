package audit

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

const (
	eventCall  = "call"
	eventStep  = "step"
	eventOpen  = "open"
	eventGap   = "gap"
	eventStart = "start"
	eventStop  = "stop"
)

// record is one line. Every string in it that a client can choose is a result of text.
type record struct {
	Time  string `json:"time"`
	Node  string `json:"node"`
	Event string `json:"event"`
	Caller

	Call        string         `json:"call,omitempty"`
	Request     map[string]any `json:"request,omitempty"`
	Keys        []access       `json:"keys,omitempty"`
	KeysOmitted int            `json:"keys_omitted,omitempty"`
	// keyBytes is the size of Keys in the line.
	keyBytes int
	run      run

	Succeeded *bool  `json:"succeeded,omitempty"`
	Lease     string `json:"lease,omitempty"`
	Member    string `json:"member,omitempty"`
	Revision  int64  `json:"revision,omitempty"`
	Result    string `json:"result,omitempty"`
	Code      string `json:"code,omitempty"`
	Error     string `json:"error,omitempty"`

	// Changed says that this call made Revision, in the history that Cluster and Incarnation name.
	Changed     bool   `json:"changed,omitempty"`
	Cluster     string `json:"cluster,omitempty"`
	Incarnation string `json:"incarnation,omitempty"`

	Dropped uint64 `json:"dropped,omitempty"`
	Since   string `json:"since,omitempty"`
	Until   string `json:"until,omitempty"`
}

// access is what a call does with a key or a span of keys.
type access struct {
	Op       string `json:"op"`
	Key      string `json:"key"`
	RangeEnd string `json:"range_end,omitempty"`
	// LastKey and Count make it a batch: so many keys from Key to LastKey, both included.
	LastKey string `json:"last_key,omitempty"`
	Count   int    `json:"count,omitempty"`
	Lease   string `json:"lease,omitempty"`
	// Revision is the one that a get or a watch asks for.
	Revision int64  `json:"revision,omitempty"`
	Deleted  *int64 `json:"deleted,omitempty"`
}

const (
	// maxKeysBytes bounds the keys of a line, and with the other bounds keeps it under 64 KiB.
	maxKeysBytes = 48 << 10
	// accessBytes is the most that an access takes beside its keys.
	accessBytes = 80
)

func timestamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000Z") }

func (r *record) encode(now time.Time, node string) []byte {
	r.Time, r.Node = timestamp(now), node
	var line bytes.Buffer
	e := json.NewEncoder(&line)
	e.SetEscapeHTML(false)
	_ = e.Encode(r) // strings, integers and booleans always encode
	return line.Bytes()
}

// id writes the id of a member or a lease as etcdctl does.
func id[T int64 | uint64](v T) string {
	switch {
	case v == 0:
		return ""
	case v < 0:
		return strconv.FormatInt(int64(v), 16)
	}
	return strconv.FormatUint(uint64(v), 16)
}

// describe fills in what a call asked for and what came of it. resp is nil if it failed.
func (r *record) describe(req, resp any) {
	r.Revision = revisionOf(resp)
	switch q := req.(type) {
	case *pb.PutRequest:
		r.put(q)
	case *pb.DeleteRangeRequest:
		r.delete(q, as[*pb.DeleteRangeResponse](resp))
	case *pb.RangeRequest:
		r.get(q)
	case *pb.WatchCreateRequest:
		r.add(access{Op: "watch", Revision: q.StartRevision}, q.Key, q.RangeEnd)
	case *pb.TxnRequest:
		t := as[*pb.TxnResponse](resp)
		if t != nil {
			r.Succeeded = &t.Succeeded
		}
		// Writes go first, so that reads cannot push them out of the line.
		r.txn(q, t, true)
		r.txn(q, t, false)
	case proto.Message:
		r.Request = arguments(q)
		r.effects(req, resp)
	}
	r.endRun()
}

// effects adds what the arguments of a call do not show: the keys that locks and elections
// write, and the ids that the server chose.
func (r *record) effects(req, resp any) {
	switch p := resp.(type) {
	case *lockpb.LockResponse:
		r.add(access{Op: "put"}, p.GetKey(), nil)
	case *lockpb.UnlockResponse:
		r.add(access{Op: "delete"}, as[*lockpb.UnlockRequest](req).GetKey(), nil)
	case *electionpb.CampaignResponse:
		r.add(access{Op: "put"}, p.GetLeader().GetKey(), nil)
	case *electionpb.ProclaimResponse:
		r.add(access{Op: "put"}, as[*electionpb.ProclaimRequest](req).GetLeader().GetKey(), nil)
	case *electionpb.ResignResponse:
		r.add(access{Op: "delete"}, as[*electionpb.ResignRequest](req).GetLeader().GetKey(), nil)
	case *pb.LeaseGrantResponse:
		r.Lease = id(p.GetID())
	case *pb.MemberAddResponse:
		r.Member = id(p.GetMember().GetID())
	}
}

// as returns v if it is a T, and otherwise nil.
func as[T proto.Message](v any) T {
	t, _ := v.(T)
	return t
}

// atRevision stands for the response of a stream.
type atRevision int64

func revisionOf(resp any) int64 {
	switch p := resp.(type) {
	case atRevision:
		return int64(p)
	case interface{ GetHeader() *lockpb.Header }:
		return p.GetHeader().GetRevision()
	case interface{ GetHeader() *electionpb.Header }:
		return p.GetHeader().GetRevision()
	case *pb.RangeStreamResponse:
		return p.GetRangeResponse().GetHeader().GetRevision()
	}
	return wire.HeaderOf(resp).GetRevision()
}

func (r *record) put(q *pb.PutRequest) {
	r.Changed = true
	r.add(access{Op: "put", Lease: id(q.GetLease())}, q.GetKey(), nil)
}

func (r *record) get(q *pb.RangeRequest) {
	r.add(access{Op: "get", Revision: q.GetRevision()}, q.GetKey(), q.GetRangeEnd())
}

func (r *record) delete(q *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) {
	a := access{Op: "delete"}
	if resp != nil {
		a.Deleted = &resp.Deleted
		r.Changed = r.Changed || resp.Deleted > 0
	}
	r.add(a, q.GetKey(), q.GetRangeEnd())
}

// txn adds the writes of a transaction, or its reads: those of the branch that ran, or of both
// branches if there is no response.
func (r *record) txn(q *pb.TxnRequest, resp *pb.TxnResponse, writes bool) {
	if !writes {
		for _, c := range q.GetCompare() {
			r.add(access{Op: "compare"}, c.GetKey(), c.GetRangeEnd())
		}
	}
	if resp == nil || resp.Succeeded {
		r.branch(q.GetSuccess(), resp.GetResponses(), writes)
	}
	if resp == nil || !resp.Succeeded {
		r.branch(q.GetFailure(), resp.GetResponses(), writes)
	}
}

func (r *record) branch(ops []*pb.RequestOp, results []*pb.ResponseOp, writes bool) {
	for i, op := range ops {
		var result *pb.ResponseOp
		if i < len(results) {
			result = results[i]
		}
		switch {
		case op.GetRequestTxn() != nil:
			r.txn(op.GetRequestTxn(), result.GetResponseTxn(), writes)
		case writes && op.GetRequestPut() != nil:
			r.put(op.GetRequestPut())
		case writes && op.GetRequestDeleteRange() != nil:
			r.delete(op.GetRequestDeleteRange(), result.GetResponseDeleteRange())
		case !writes && op.GetRequestRange() != nil:
			r.get(op.GetRequestRange())
		}
	}
}

// maxListedRun is the most keys of a run that are listed one by one.
const maxListedRun = 16

// run is consecutive puts, or comparisons, of single keys that ascend.
type run struct {
	// access has no keys, and is the same for all of them.
	access access
	count  int
	// first has up to maxListedRun keys.
	first [][]byte
	last  []byte
}

// add notes an access. One that may begin a batch is listed only when its run ends.
func (r *record) add(a access, key, rangeEnd []byte) {
	batches := (a.Op == "put" || a.Op == "compare") && len(rangeEnd) == 0
	if !batches || a != r.run.access || bytes.Compare(key, r.run.last) <= 0 {
		r.endRun()
	}
	if !batches {
		r.list(a, key, rangeEnd)
		return
	}
	r.run.access, r.run.last = a, key
	if r.run.count++; r.run.count <= maxListedRun {
		r.run.first = append(r.run.first, key)
	}
}

// endRun lists the keys of a short run, and a long one as a batch.
func (r *record) endRun() {
	ended := r.run
	r.run = run{first: ended.first[:0]}
	if ended.count > maxListedRun {
		ended.access.LastKey, ended.access.Count = KeyText(ended.last), ended.count
		ended.first = ended.first[:1]
	}
	for _, key := range ended.first {
		r.list(ended.access, key, nil)
	}
}

// list adds an access to the line. From the first that does not fit, it only counts their operations.
func (r *record) list(a access, key, rangeEnd []byte) {
	if r.KeysOmitted == 0 {
		a.Key, a.RangeEnd = KeyText(key), KeyText(rangeEnd)
		if r.keyBytes += accessBytes + jsonBytes(a.Key) + jsonBytes(a.RangeEnd) + jsonBytes(a.LastKey); r.keyBytes <= maxKeysBytes {
			r.Keys = append(r.Keys, a)
			return
		}
	}
	r.KeysOmitted += max(a.Count, 1)
}
