package mvcc

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// stretchFraction is the part of a window from which adjacent index rows get one range deletion. Every
// read of a memtable pays for its range deletions, so they must be few.
const stretchFraction = 16

// spentRow is a row of the revision index that goes once the garbage of its window has.
type spentRow struct {
	key []byte
	at  Place
	// adjacent says that no other row lies between this one and the previous one.
	adjacent bool
}

func (r *spentRow) appendKey(dst []byte) []byte {
	return appendEventKey(dst, r.at.Revision, r.at.Sub, r.key)
}

// stretch returns how many of the first rows, at least one, have nothing between them, now or later.
func (p *pass) stretch(rows []spentRow) int {
	n := 1
	for n < len(rows) && rows[n].adjacent && rows[n].at.Revision <= p.complete {
		n++
	}
	return n
}

// removeSpent removes the next spent rows with at most so many deletions. The oldest go first, because a pass
// after a crash takes the rows that it finds of a key for consecutive events.
func (c *compaction) removeSpent(p *pass, deletions int) (err error) {
	b := c.reader.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	var key []byte
	rest := p.spent
	for len(rest) > 0 && int(b.Count()) < deletions {
		n := p.stretch(rest)
		if n > 1 && n >= c.windowEvents/stretchFraction {
			end := append(rest[n-1].appendKey(nil), 0)
			err = errors.Join(err, b.DeleteRange(rest[0].appendKey(nil), end, nil))
		} else {
			n = min(n, deletions-int(b.Count()))
			for i := range n {
				key = rest[i].appendKey(key[:0])
				err = errors.Join(err, b.Delete(key, nil))
			}
		}
		rest = rest[n:]
	}
	if err != nil {
		return err
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return err
	}
	p.spent = rest
	return nil
}
