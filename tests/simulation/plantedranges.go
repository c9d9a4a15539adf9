package simulation

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// plantedRanges plants bugs between a node's router and its ranges.
type plantedRanges struct {
	router.Ranges
	p *peers
}

// Write implements router.Ranges.
func (r plantedRanges) Write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	w := r.p.n.w
	return r.Ranges.Write(rangeID, epoch, req, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		if a.Err = w.undrained(a.Err); w.proposeAgain(a.Err) {
			r.Ranges.Write(rangeID, epoch, req, done)
			return
		}
		done(res, a)
	})
}

// Await implements router.Ranges.
func (r plantedRanges) Await(rangeID, epoch uint64, rev int64, done func(error)) {
	if r.p.n.w.opt.Plant == ServedUnresolved {
		rev = 0
	}
	r.Ranges.Await(rangeID, epoch, rev, done)
}

// View implements router.Ranges.
func (r plantedRanges) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	return r.Ranges.View(rev, r.p.corruptPieces(pieces))
}
