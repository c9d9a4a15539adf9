package router

import (
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A commit waits for its deposits for depositTimeouts election timeouts, and at most for maxDepositWait.
// That is well below the 5 s after which a leader has the owner of a latch aborted.
const (
	depositTimeouts = 2
	maxDepositWait  = 3 * time.Second
)

// maxDepositBytes is far above the default limit of a request. Larger effects might outlast that wait,
// and would then be sent twice.
const maxDepositBytes = 8 << 20

// depositing replaces the large effects of a commit with references, so that they bypass the sequencer's
// node (R7). Nothing depends on a deposit: after a failure, or too long a wait, the commit keeps those effects.
type depositing struct {
	r      *Router
	commit *placementpb.TxnCommit
	// then is called once, when the commit no longer changes.
	then func()

	mu sync.Mutex
	// open counts the deposits without an answer, and cleanups run at the end.
	open     int
	cleanups []func()
	ended    bool
}

// depositors returns the indexes of the participants whose effects are to be deposited.
func (r *Router) depositors(commit *placementpb.TxnCommit) (indexes []int) {
	cfg := &r.cfg
	if cfg.Deposit == nil || len(commit.Revokes) > 0 || cfg.Version == nil || !feature.Deposits.In(cfg.Version()) {
		return nil
	}
	for i, p := range commit.Participants {
		if size := len(p.Effects); size >= cfg.DepositBytes && size <= maxDepositBytes && !mvcc.MayHaveSpan(p.Effects) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// start sends the deposits of some participants. pieces are the latched keys of all of them.
func (d *depositing) start(indexes []int, pieces []rangepb.Piece) {
	d.open = len(indexes)
	d.atEnd(d.r.cfg.After(min(depositTimeouts*d.r.cfg.ElectionTimeout, maxDepositWait), d.end))
	owner := deposit.OwnerOf(d.commit.Owner)
	for _, i := range indexes {
		p, reference := d.commit.Participants[i], deposit.Reference{Owner: owner, Span: pieces[i].Span()}
		call := d.r.outages.begin(p.RangeId, 0, d.end)
		d.atEnd(d.r.cfg.Deposit(p.RangeId, &deposit.Request{Owner: owner, Term: p.Term, Session: p.Session, Effects: p.Effects, Done: func(err error) {
			if err != nil {
				err = &rangepb.Error{Kind: rangepb.Dropped, RangeID: p.RangeId, Err: err}
			}
			d.r.outages.end(call, err)
			d.answered(p, reference, err)
		}}))
	}
}

func (d *depositing) answered(p *placementpb.Participant, reference deposit.Reference, err error) {
	d.mu.Lock()
	if err == nil && !d.ended {
		p.Effects = reference.Encode()
	}
	d.open--
	last := d.open == 0
	d.mu.Unlock()
	if last {
		d.end()
	}
}

// atEnd has f called at the end, or now if that has come.
func (d *depositing) atEnd(f func()) {
	d.mu.Lock()
	ended := d.ended
	if !ended {
		d.cleanups = append(d.cleanups, f)
	}
	d.mu.Unlock()
	if ended {
		f()
	}
}

// end stops waiting. Only its first call has an effect.
func (d *depositing) end() {
	d.mu.Lock()
	ended, cleanups := d.ended, d.cleanups
	d.ended, d.cleanups = true, nil
	d.mu.Unlock()
	if ended {
		return
	}
	for _, f := range cleanups {
		f()
	}
	d.then()
}
