package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Spill keeps the rows of a response outside memory. Its errors end the evaluation.
type Spill interface {
	// Append adds a row to a list, which is the given field of its message. The result has placeholders
	// that only the Spill's owner can expand.
	Append(list []*mvccpb.KeyValue, field protowire.Number, kv *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error)
	// Stage stores a row for a sort, and charges for its entry in the sort's index. The position is not negative.
	Stage(kv *mvccpb.KeyValue) (position int64, err error)
	// Staged reads that row again.
	Staged(position int64) (*mvccpb.KeyValue, error)
	// Borrow takes memory for a ranking if it is free now, and Repay returns it.
	Borrow(bytes int64) bool
	Repay(bytes int64)
}

// The fields of responses that have rows.
const (
	rangeKvsField      protowire.Number = 2
	putPrevKvField     protowire.Number = 2
	deletePrevKvsField protowire.Number = 3
)

// keep adds a row to a list of the response. A row that the request has written stays in memory, because
// Finish has yet to set its revision.
func (env *Env) keep(list []*mvccpb.KeyValue, field protowire.Number, kv *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	if env.Spill != nil && kv.ModRevision != ownRevision {
		return env.Spill.Append(list, field, kv)
	}
	return append(list, kv), hold(env.Response, kv)
}

// keepPrevious is keep for the previous version of a put.
func (env *Env) keepPrevious(kv *mvccpb.KeyValue) (*mvccpb.KeyValue, error) {
	if env.Spill == nil {
		return kv, hold(env.Response, kv)
	}
	list, err := env.keep(nil, putPrevKvField, kv)
	if err != nil {
		return nil, err
	}
	return list[0], nil
}

// errFilteredLater means that a range cannot spill: its filters depend on the request's own revision.
var errFilteredLater = errors.New("mvcc: the range is filtered at the commit")

// spillRange is EvaluateRange into env.Spill. It leaves the header's revision to Finish.
func spillRange(v View, r query, env Env) (_ *pb.RangeResponse, err error) {
	if v, err = r.viewIn(v); err != nil {
		return nil, err
	}
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{}}
	return resp, spillRows(v, r, env, resp)
}

// spilledRange is a range whose rows go to a Spill.
type spilledRange struct {
	env  Env
	req  query
	resp *pb.RangeResponse
	rows int64
	// values is nil unless the rows come without the values that the response needs.
	values *lateValues
	// last is the row before the next. Only the invariants build keeps it.
	last *mvccpb.KeyValue
}

// spillRows fills resp from a view at the request's revision.
func spillRows(v View, r query, env Env, resp *pb.RangeResponse) (err error) {
	p := planRange(r)
	p.Start, p.End = interval(r.GetKey(), r.GetRangeEnd()) // one key may be counted too
	p.response = env.Response
	if p.CountOnly {
		resp.Count, err = v.Count(p.Start, p.End)
		return err
	}
	out := &spilledRange{env: env, req: r, resp: resp}
	if p.isRanked() && len(r.RangeEnd) > 0 {
		if !p.KeysOnly && r.SortTarget != pb.RangeRequest_VALUE {
			p.KeysOnly = true
			out.values = &lateValues{view: v, end: p.End, env: env, resp: resp}
		}
		if err := out.addRanked(v, p); !errors.Is(err, errCannotBorrow) {
			return err
		}
	}
	sorter := &stagedRows{env: env, req: r}
	if p.isSelective() {
		sorter.limit = r.GetLimit()
	}
	opt := ScanOptions{KeysOnly: p.KeysOnly, Limit: p.Limit, Pacer: pacerOf(env.Response)}
	take := sorter.add
	if r.GetSortTarget() == pb.RangeRequest_KEY {
		take = out.add
		opt.Descending = r.GetSortOrder() == pb.RangeRequest_DESCEND
	}
	omitted := false
	if hasFilters(r.RangeRequest) {
		opt.Select = r.filters(&omitted)
	}
	complete := true
	err = p.visitRows(v, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		resp.Count++
		if err := pace(opt.Pacer, kv); err != nil {
			return false, err
		}
		if p.filtersLater(kv) {
			return false, errFilteredLater
		}
		if !passes(kv, r) {
			return true, nil
		}
		err := take(kv)
		complete = !resp.More && resp.Count != p.Limit
		return complete, err
	})
	if err != nil {
		return err
	}
	if err := sorter.drain(out); err != nil || complete && !omitted {
		return err
	}
	resp.Count, err = p.countAfterScan(v)
	return err
}

// visitRows scans the plan's interval. It reads a single key with Get, which a remote view has prefetched.
func (p *rangePlan) visitRows(v View, opt ScanOptions, visit func(*mvccpb.KeyValue) (bool, error)) error {
	if len(p.req.GetRangeEnd()) > 0 {
		return v.Scan(p.Start, p.End, opt, visit)
	}
	kv, err := v.Get(p.req.GetKey())
	if err != nil || kv == nil {
		return err
	}
	_, err = visit(kv)
	return err
}

// add takes the next row of the response, or sets More if it is beyond the limit.
func (s *spilledRange) add(kv *mvccpb.KeyValue) (err error) {
	if invariants.Enabled {
		s.verifyNext(kv)
	}
	if s.rows > 0 && s.rows == s.req.GetLimit() {
		s.resp.More = true
		return nil
	}
	if s.req.GetKeysOnly() {
		kv.Value = nil
	}
	s.rows++
	if s.values != nil {
		return s.values.add(kv)
	}
	s.resp.Kvs, err = s.env.keep(s.resp.Kvs, rangeKvsField, kv)
	return err
}

// stagedRows sorts rows through an index. It is no merge sort, because only etcd's algorithm on all
// rows leaves equal ones in etcd's order (etcd/R9).
type stagedRows struct {
	env Env
	req query
	// limit, if positive, and sortBytes decide whether ties are in key order instead, as in a ranking (D8).
	limit     int64
	sortBytes int
	index     []stagedRow
	// own are the rows that the request has written. The position of own[i] is ^i.
	own []*mvccpb.KeyValue
	err error
}

type stagedRow struct {
	// rank is the number to sort by, or the first bytes of the value.
	rank     uint64
	position int64
}

func (s *stagedRows) add(kv *mvccpb.KeyValue) (err error) {
	row := stagedRow{rank: s.rank(kv), position: ^int64(len(s.own))}
	if kv.ModRevision == ownRevision {
		s.own = append(s.own, kv)
	} else {
		row.position, err = s.env.Spill.Stage(kv)
	}
	s.index = append(s.index, row)
	s.sortBytes += len(kv.Key)
	if s.req.GetSortTarget() == pb.RangeRequest_VALUE {
		s.sortBytes += len(kv.Value)
	}
	return err
}

func (s *stagedRows) rank(kv *mvccpb.KeyValue) uint64 {
	switch s.req.GetSortTarget() {
	case pb.RangeRequest_VERSION:
		return uint64(kv.Version)
	case pb.RangeRequest_CREATE:
		return uint64(kv.CreateRevision)
	case pb.RangeRequest_MOD:
		return uint64(s.req.revisions.Of(kv))
	}
	var prefix [8]byte
	copy(prefix[:], kv.Value)
	return binary.BigEndian.Uint64(prefix[:])
}

// row reads a row. After the first error, which it leaves in s.err, it reads no more.
func (s *stagedRows) row(r stagedRow) (kv *mvccpb.KeyValue) {
	if r.position < 0 {
		return s.own[^r.position]
	}
	if s.err == nil {
		kv, s.err = s.env.Spill.Staged(r.position)
	}
	if s.err == nil {
		s.err = pace(pacerOf(s.env.Response), kv)
	}
	return kv
}

// compare is the order of the request.
func (s *stagedRows) compare(a, b stagedRow) int {
	if s.req.GetSortOrder() == pb.RangeRequest_DESCEND {
		a, b = b, a
	}
	if a.rank != b.rank || s.req.GetSortTarget() != pb.RangeRequest_VALUE {
		return cmp.Compare(a.rank, b.rank)
	}
	return bytes.Compare(s.row(a).GetValue(), s.row(b).GetValue())
}

// drain sorts the rows and adds them to the response.
func (s *stagedRows) drain(out *spilledRange) error {
	cut := s.limit > 0 && int64(len(s.index)) > s.limit
	if cut && (len(s.index) > fullSortRows || s.sortBytes > fullSortBytes) {
		slices.SortStableFunc(s.index, s.compare)
	} else {
		slices.SortFunc(s.index, s.compare)
	}
	for i := 0; i < len(s.index) && !out.resp.More; i++ {
		kv := s.row(s.index[i])
		if s.err != nil {
			return s.err
		}
		if err := out.add(kv); err != nil {
			return err
		}
	}
	return out.values.flush()
}
