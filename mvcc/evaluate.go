package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// Env is what an evaluation must know beside the data.
type Env struct {
	// LeaseExists tells whether a client lease lives (etcd/P3). Nil: not checked
	// here, the sequencer will (revisions.md R8).
	LeaseExists func(id int64) bool
	// Current is the newest revision given out before the evaluation: a range
	// in a transaction that asks for a larger one is refused (etcd/T6). 0: not
	// checked here.
	Current int64
	// Compacted is the compacted revision, -1 while there is none: a range in a
	// transaction that asks for a smaller one, but not for 0, is refused (etcd/T6).
	Compacted int64
	// Budget bounds the evaluation: ErrTooWide. Nil: no bounds. A Range request
	// by itself and a single put are not bounded.
	Budget *Budget
	// Response bounds what the response keeps. Nil: no bounds.
	Response Holder
	// Spill, unless nil, takes the rows of the response. It excludes a Budget.
	Spill Spill
	// SpanKeys is how many keys the deletes of intervals may end one by one: what
	// would go beyond becomes the deletion of a span, one effect. 0: none does.
	SpanKeys int64
	// Progress is told of the work of a transaction while it is done, in bytes. That includes what
	// no Budget bounds: the operations themselves, and the values that ignore_value keeps. May be nil.
	Progress func(bytes int64)

	// effectsLimit, unless 0, replaces MaxEffectsBytes in tests.
	effectsLimit int64
}

// operationBytes is the work of a compare or an operation beside its values: a look into the engine
// takes as long as copying so much.
const operationBytes = 4 << 10

func (env *Env) progress(bytes int) {
	if env.Progress != nil {
		env.Progress(int64(bytes))
	}
}

func (env *Env) maxEffectsBytes() int64 { return cmp.Or(env.effectsLimit, MaxEffectsBytes) }

// Result is what a request evaluates to: its effects, and its response, which
// Finish completes. One of the responses is set.
type Result struct {
	// Effects are empty if the request changes nothing: it takes no revision
	// then and is answered as a read (revisions.md R4).
	Effects []Effect

	Put         *pb.PutResponse
	DeleteRange *pb.DeleteRangeResponse
	Txn         *pb.TxnResponse
	Range       *pb.RangeResponse

	// before and after are the headers inside a transaction that carry the
	// revision before the transaction's first write, and its own.
	before, after []*pb.ResponseHeader
	// own are the key-values in the response that the request itself wrote.
	own []*mvccpb.KeyValue
	// late are ranges over own key-values: filter and sort may look at the
	// revision, so they are put together when it is known.
	late []lateRange

	finished bool
	// applied is the revision of a result that came from elsewhere (AppliedResult), 0
	// of all others.
	applied int64
}

// AppliedResult returns the result of a request that was evaluated, applied and finished
// elsewhere, with its response. It has no effects.
func AppliedResult(revision int64, put *pb.PutResponse, del *pb.DeleteRangeResponse, txn *pb.TxnResponse) *Result {
	return &Result{Put: put, DeleteRange: del, Txn: txn, applied: revision}
}

// Response is what etcd's responses have in common.
type Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// Response returns the one response that the result has.
func (r *Result) Response() Response {
	switch {
	case r.Put != nil:
		return r.Put
	case r.DeleteRange != nil:
		return r.DeleteRange
	case r.Range != nil:
		return r.Range
	}
	return r.Txn
}

// Changes reports whether the request changes something: it takes a revision.
func (r *Result) Changes() bool { return len(r.Effects) > 0 || r.applied != 0 }

type lateRange struct {
	plan  rangePlan
	piece rangePiece
	resp  *pb.RangeResponse
}

// Evaluate runs a checked request (CheckRequest) against a view of the newest
// state. It changes nothing. The errors are those of the request (ErrLeaseNotFound,
// ErrKeyNotFound, ErrCompacted, ErrFutureRev, ErrTooLarge), or faults of the view.
//
// The revision of the request itself is not known yet: effects with
// CreateRevision 0 stand for it, and the response is complete after Finish.
func Evaluate(v View, r *Request, env Env) (*Result, error) {
	switch {
	case r.Put != nil:
		return evaluatePut(v, r.Put, env)
	case r.DeleteRange != nil:
		e := evaluator{base: v, env: env, result: &Result{}}
		var err error
		e.result.DeleteRange, err = e.deleteRange(r.DeleteRange)
		return e.result, err
	case r.Txn != nil:
		return evaluateTxn(v, r, env)
	case r.Range != nil && env.Spill != nil:
		resp, err := spillRange(v, query{r.Range, r.Revisions}, env)
		return &Result{Range: resp}, err
	case r.Range != nil:
		resp, err := EvaluateRange(v, r, env.Response)
		return &Result{Range: resp}, err
	}
	return nil, errors.New("mvcc: request without content")
}

// Finish completes the response with the revision: the granted one if there are
// effects, else the one that was read. It is called once.
func (r *Result) Finish(rev int64) {
	if r.finished {
		panic(fmt.Sprintf("mvcc: result finished again, at revision %d", rev))
	}
	r.finished = true
	if r.applied != 0 && r.applied != rev {
		panic(fmt.Sprintf("mvcc: result of revision %d finished at %d", r.applied, rev))
	}
	if r.applied != 0 {
		return
	}
	r.Response().GetHeader().Revision = rev
	before := rev
	if len(r.Effects) > 0 {
		// Clients take revisions as dense: what the transaction read before its first
		// write is the state at the revision before.
		before = rev - 1
	}
	for _, h := range r.before {
		h.Revision = before
	}
	for _, h := range r.after {
		h.Revision = rev
	}
	for _, kv := range r.own {
		kv.ModRevision = rev
		if kv.CreateRevision == ownRevision {
			kv.CreateRevision = rev
		}
	}
	for _, l := range r.late {
		l.piece.filter(l.plan.req)
		l.plan.assemble(l.resp, l.piece)
	}
}

// putResult is what evaluatePut returns, made at once.
type putResult struct {
	Result
	effect   [1]Effect
	response pb.PutResponse
	header   pb.ResponseHeader
}

func evaluatePut(v View, p *pb.PutRequest, env Env) (*Result, error) {
	if err := checkLease(p, env); err != nil {
		return nil, err
	}
	r := &putResult{}
	r.response.Header = &r.header
	r.Put = &r.response
	r.Effects = r.effect[:]
	e := evaluator{base: v, env: env}
	if err := e.put(v, p, &r.effect[0], &r.response); err != nil {
		return nil, err
	}
	if r.effect[0].weight() > env.maxEffectsBytes() {
		return nil, ErrTooLarge
	}
	return &r.Result, nil
}

func checkLease(p *pb.PutRequest, env Env) error {
	if p.GetLease() != 0 && env.LeaseExists != nil && !env.LeaseExists(p.GetLease()) {
		return ErrLeaseNotFound
	}
	return nil
}

// put fills the effect and the response of a put on v, the state so far.
func (e *evaluator) put(v View, p *pb.PutRequest, eff *Effect, resp *pb.PutResponse) error {
	var h Head
	var kv *mvccpb.KeyValue
	var err error
	eff.Key, eff.Value, eff.Lease = p.GetKey(), p.GetValue(), p.GetLease()
	switch {
	case p.GetPrevKv() || p.GetIgnoreValue():
		kv, err = v.Get(eff.Key)
		h = HeadOf(kv)
	case e.own == nil: // v is the state before
		h, err = e.baseHead(eff.Key)
	default:
		h, err = v.Head(eff.Key)
	}
	if err == nil && kv != nil && p.GetPrevKv() {
		resp.PrevKv, err = e.env.keepPrevious(kv)
	}
	if err != nil {
		return err
	}
	if h.version == 0 && (p.GetIgnoreValue() || p.GetIgnoreLease()) {
		return ErrKeyNotFound
	}
	if p.GetIgnoreValue() {
		eff.Value = kv.Value
	}
	if p.GetIgnoreLease() {
		eff.Lease = h.lease
	}
	eff.Version, eff.OldLease, eff.Prior = h.version+1, h.lease, h.place
	if h.version > 0 && h.createRevision != ownRevision {
		eff.CreateRevision = h.createRevision
	}
	e.replaced = h
	return nil
}

// evaluator evaluates deletes and transactions.
type evaluator struct {
	base   View
	env    Env
	result *Result

	weight  int64  // of the effects so far
	sub     uint32 // of the next change
	deleted int64  // by deletes of intervals, one by one

	own       *overlayView // the effects so far over base; nil until needed
	ownSynced int          // effects that own has
	ascending int          // first effects that are known to be on single keys that ascend

	revisions importmark.Revisions
	imported  []importmark.Numbers // for the next puts of an import (R18)
	replaced  Head                 // by the last put

	credit credit // left by the sorts so far

	lastKey  []byte // last key read by baseHead, nil if none
	lastHead Head
	vacant   vacancy // by the last compare that has shown one
}

// view returns the state with the request's own effects so far.
func (e *evaluator) view() View {
	effs := e.result.Effects
	if len(effs) == 0 {
		return e.base
	}
	if e.own == nil {
		e.own = &overlayView{o: NewOverlay(), base: e.base, rev: ownRevision, own: &e.result.own}
	}
	// The overlay gets copies, as the array behind effs still moves.
	for _, eff := range effs[e.ownSynced:] {
		e.own.o.insert(ownRevision, []Effect{eff})
	}
	e.ownSynced = len(effs)
	return e.own
}

// maxSearchedEffects are searched faster than they are put into an overlay.
const maxSearchedEffects = 128

// viewOf is view for one key. It builds no overlay while the request has not touched that key.
func (e *evaluator) viewOf(key []byte) View {
	effs := e.result.Effects
	if e.own == nil && e.followsAll(key) {
		return e.base
	}
	if e.own != nil || len(effs) > maxSearchedEffects {
		return e.view()
	}
	for i := range effs {
		if effs[i].IsSpan() || bytes.Equal(effs[i].Key, key) {
			return e.view()
		}
	}
	return e.base
}

// followsAll reports whether the effects so far ascend and a key lies above them, as in a bulk load.
func (e *evaluator) followsAll(key []byte) bool {
	effs := e.result.Effects
	if !ascendingKeys(effs[max(e.ascending-1, 0):min(e.ascending+1, len(effs))]) {
		return false
	}
	e.ascending = min(e.ascending+1, len(effs))
	return e.ascending == len(effs) && (len(effs) == 0 || bytes.Compare(effs[len(effs)-1].Key, key) < 0)
}

// note files the header of an operation for Finish: after the first effect it
// carries the request's own revision, before it the one before (etcd/T9).
func (e *evaluator) note(h *pb.ResponseHeader) {
	if len(e.result.Effects) > 0 {
		e.result.after = append(e.result.after, h)
	} else {
		e.result.before = append(e.result.before, h)
	}
}

func (e *evaluator) delete(key []byte, h Head) error {
	return e.add(Effect{
		Key: key, Sub: e.sub, OldLease: h.lease, Tombstone: true, Prior: h.place,
	})
}

// add adds an effect, unless they would be too many bytes.
func (e *evaluator) add(eff Effect) error {
	if e.weight += eff.weight(); e.weight > e.env.maxEffectsBytes() {
		return ErrTooLarge
	}
	e.result.Effects = append(e.result.Effects, eff)
	e.sub += uint32(eff.subs())
	return nil
}

// deleteRange adds the effects of a delete: one for each key, or span deletions if it is wide.
func (e *evaluator) deleteRange(d *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	resp := &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{}}
	start, end := interval(d.GetKey(), d.GetRangeEnd())
	v, before := e.view(), e.sub
	wide, err := e.isWide(v, d, start, end)
	switch {
	case err != nil:
	case wide:
		err = e.deleteSpan(v, d, start, end, resp)
	case len(d.GetRangeEnd()) > 0:
		opt := ScanOptions{KeysOnly: !d.GetPrevKv(), Budget: e.env.Budget, LiveIsFree: !d.GetPrevKv(), Plain: true}
		err = v.Scan(start, end, opt, func(kv *mvccpb.KeyValue) (bool, error) {
			if err := e.env.Budget.deletes(); err != nil {
				return false, err
			}
			e.deleted++
			err := e.deleteRow(kv, d, resp)
			return err == nil, err
		})
	case d.GetPrevKv():
		err = e.deleteReturning(v, d, resp)
	default:
		err = e.deleteIfLive(v, start)
	}
	if err != nil {
		return nil, err
	}
	resp.Deleted = int64(e.sub - before)
	e.note(resp.Header)
	return resp, nil
}

// deleteIfLive deletes a key of v, without reading its value.
func (e *evaluator) deleteIfLive(v View, key []byte) error {
	h, err := v.Head(key)
	if err != nil || h.version == 0 {
		return err
	}
	return e.delete(key, h)
}

// deleteReturning is deleteIfLive for a request that asks for the key-value.
func (e *evaluator) deleteReturning(v View, d *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) error {
	kv, err := v.Get(d.Key)
	if err != nil || kv == nil {
		return err
	}
	if err := e.env.Budget.single(kv); err != nil {
		return err
	}
	return e.deleteRow(kv, d, resp)
}

// deleteRow deletes a live key, and keeps it for the response if the request asks for that.
func (e *evaluator) deleteRow(kv *mvccpb.KeyValue, d *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) error {
	key := kv.Key
	if e.env.Spill != nil {
		key = bytes.Clone(key) // It may share its memory with the value.
	}
	err := e.delete(key, HeadOf(kv))
	if err == nil && d.GetPrevKv() {
		resp.PrevKvs, err = e.env.keep(resp.PrevKvs, deletePrevKvsField, kv)
	}
	return err
}

// baseHead reads the head of a key in the state before. The key that a
// transaction compares is most often the one that it writes: the last head
// read is remembered, and a key in a vacant interval is not read at all.
func (e *evaluator) baseHead(key []byte) (Head, error) {
	if e.vacant.contains(key) {
		if invariants.Enabled {
			verifyVacancy(e.base, key)
		}
		return Head{}, nil
	}
	if e.lastKey != nil && bytes.Equal(e.lastKey, key) {
		return e.lastHead, nil
	}
	h, err := e.base.Head(key)
	if err == nil {
		e.lastKey, e.lastHead = key, h
	}
	return h, err
}
