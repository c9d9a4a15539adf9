package mvcc

import (
	"cmp"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// cursor reads versions through one engine iterator. It is for one goroutine.
// Buffers stay with it when it goes back to the reader's pool, the iterator does
// not: an open one would pin the state of the engine.
type cursor struct {
	it     *pebble.Iterator
	seek   []byte // key of the last seek
	row    []byte // of the version that was read last
	prefix []byte // prefix of the user key that a scan is at
	arena  arena
	// pending is what was pending before the iterator was opened.
	pending pendingList
	// heads: the store may have head rows. partial: row lacks its value.
	heads, partial bool
	hint           hint
	// failed is why onVersion has ended a scan, until scanError returns it.
	failed error
	// waste is what history has cost scans; they end at the cost maxWaste, unless that is 0.
	waste    waste
	maxWaste int64
	// compacted is a revision up to which a version has no older ones to pass.
	compacted int64
	// Buffers of a skippingScan: the keys of a part and where each ends, and a recent version.
	names, copied []byte
	nameEnds      []int
}

// seekVersion moves to the newest version of key at or below rev. If there is none, it returns a
// tombstone at revision 0. c.row is nil if it returns a tombstone that is pending.
func (c *cursor) seekVersion(key []byte, rev int64, need detail) (r row, err error) {
	c.seek = appendVersionKey(c.seek[:0], key, rev, math.MaxUint32)
	var found bool
	if need == withValue || !c.heads {
		found = c.it.SeekPrefixGE(c.seek)
	} else {
		found, err = c.seekPastHead()
	}
	if found {
		return c.current(key, rev, need)
	}
	if err = cmp.Or(err, c.it.Error()); err != nil {
		err = fmt.Errorf("mvcc: read key %q: %w", key, err)
	}
	return tombstoneAt(0), err
}

// current is seekVersion once the iterator is at that version, after a seek of the key.
func (c *cursor) current(key []byte, rev int64, need detail) (r row, err error) {
	if r, err = rowOfKey(c.it.Key()); err == nil {
		err = c.readVersion(&r, need)
	}
	if err != nil {
		return tombstoneAt(0), fmt.Errorf("mvcc: key %q: %w", key, err)
	}
	if at := c.pending.kills(r.prefix, r.modRevision, rev); at != 0 && !r.tombstone {
		c.row = nil
		return tombstoneAt(at), nil
	}
	return r, nil
}

// keyValue returns a copy of the version of a key, or nil if it is a tombstone.
func (r *row) keyValue(key []byte) (*mvccpb.KeyValue, error) {
	if r.tombstone {
		return nil, nil
	}
	n := len(key)
	data, err := r.appendValue(append(make([]byte, 0, n+r.valueLen()), key...))
	if err != nil {
		return nil, fmt.Errorf("mvcc: key %q at %d: %w", key, r.modRevision, err)
	}
	kv := &mvccpb.KeyValue{
		Key:            data[:n:n],
		CreateRevision: r.createRevision,
		ModRevision:    r.modRevision,
		Version:        r.version.version,
		Lease:          r.lease,
	}
	if len(data) > n {
		kv.Value = data[n:]
	}
	importmark.SetSource(kv, r.sourceRevision)
	return kv, nil
}

// row is a version that a read has found. All of it is good until the cursor
// moves.
type row struct {
	prefix      []byte // of the version key; the user key is in it
	modRevision int64
	sub         uint32
	version
}

func tombstoneAt(rev int64) row { return row{modRevision: rev, version: version{tombstone: true}} }

// rowOfKey decodes a version key. The row's version is left to the caller.
func rowOfKey(key []byte) (r row, err error) {
	var ok bool
	if r.prefix, r.modRevision, r.sub, ok = splitVersionKey(key); !ok {
		err = fmt.Errorf("%w: version key %x", errCorruptRow, key)
	}
	return r, err
}

// decodeRow decodes the key and the value of a version row.
func decodeRow(key, value []byte) (r row, err error) {
	if r, err = rowOfKey(key); err == nil {
		r.version, err = decodeVersionValue(value, r.modRevision)
	}
	return r, err
}

func (r *row) place() Place { return Place{r.modRevision, r.sub} }

// onVersion is the condition of a loop over versions. valid is the result of the iterator's last move. It passes
// head rows, and decodes the key of the version that follows into r. After false, call scanError.
func (c *cursor) onVersion(valid bool, r *row) bool {
	for valid && IsHeadKey(c.it.Key()) {
		valid, c.failed = c.passHead()
	}
	if !valid {
		return false
	}
	if r.prefix, r.modRevision, r.sub, valid = splitVersionKey(c.it.Key()); !valid {
		c.failed = fmt.Errorf("%w: version key %x", errCorruptRow, c.it.Key())
	}
	return valid
}

// scanError returns why onVersion has ended a loop, or nil if it has reached the iterator's bound.
func (c *cursor) scanError() (err error) {
	if err, c.failed = c.failed, nil; err == nil && c.it.Error() != nil {
		err = fmt.Errorf("mvcc: scan: %w", c.it.Error())
	}
	return err
}

// userKey returns a copy of the user key whose row the cursor is at.
func (c *cursor) userKey() ([]byte, error) {
	k := c.it.Key()
	return appendUserKey(nil, k[:splitKey(k)])
}

// scan visits the keys within the iterator's bounds that are live at rev, in
// ascending order, and charges for each step as opt says. fn must not move the
// cursor.
func (c *cursor) scan(rev int64, opt ScanOptions, need detail, fn func(row) (more bool, err error)) error {
	var r row
	for ok := c.it.First(); c.onVersion(ok, &r); {
		if c.maxWaste > 0 && c.waste.cost() >= c.maxWaste {
			return errWasteful
		}
		if err := opt.step(); err != nil {
			return err
		}
		if r.modRevision > rev {
			c.waste.dead++
			// Pebble tries a few steps before it seeks.
			c.seek = appendVersionSuffix(append(c.seek[:0], r.prefix...), rev, math.MaxUint32)
			ok = c.it.SeekGE(c.seek)
			continue
		}
		if err := c.readVersion(&r, need); err != nil {
			return fmt.Errorf("mvcc: scan at %s: %w", formatKey(c.it.Key()), err)
		}
		if c.pending.kills(r.prefix, r.modRevision, rev) != 0 {
			r.tombstone = true
		}
		if !r.tombstone {
			c.waste.dead = max(c.waste.dead-1, 0)
			more, err := fn(r)
			if err != nil || !more {
				return err
			}
		} else {
			c.waste.dead++
			if err := opt.dead(); err != nil {
				return err
			}
		}
		if !opt.Plain && r.version.version >= chainVersions && r.modRevision > c.compacted {
			c.waste.chains++
		}
		// Next would step over the LSM tombstones of all removed versions. This tries one step, then seeks.
		ok = c.it.NextPrefix()
	}
	return c.scanError()
}

// scanKeyValues is scan with key-values made for the caller. Rows that fail the filters of the
// selection come without their values.
func (c *cursor) scanKeyValues(rev int64, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	need := withValue
	filtered := !opt.KeysOnly && opt.Select.hasFilters()
	if opt.KeysOnly || filtered {
		need = withoutValue
	}
	return c.scan(rev, opt, need, func(r row) (bool, error) {
		switch {
		case !filtered:
		case !revisionsPass(r.createRevision, opt.Select.Revisions.Choose(r.modRevision, r.sourceRevision), opt.Select.Range):
			r.value = nil
			r.compressed = false
		case c.partial:
			if err := c.readVersion(&r, withValue); err != nil {
				return false, fmt.Errorf("mvcc: scan at %s: %w", formatKey(c.it.Key()), err)
			}
		}
		kv, err := c.arena.keyValue(r, opt)
		if err != nil {
			return false, err
		}
		opt.live(kv)
		return fn(kv)
	})
}

const (
	minArenaBytes = 1 << 10
	maxArenaBytes = 64 << 10
	minArenaRows  = 4
	maxArenaRows  = 256
)

// arena makes the key-values of a scan from slabs that grow with it: a list of
// many small rows costs few allocations, a list of one row no large one. What
// it hands out is never used again by it.
type arena struct {
	rows     []mvccpb.KeyValue
	data     []byte
	rowsMade int
	dataMade int
}

func (a *arena) keyValue(r row, opt ScanOptions) (*mvccpb.KeyValue, error) {
	need := len(r.prefix)
	if !opt.KeysOnly {
		need += r.valueLen()
	}
	if cap(a.data)-len(a.data) < need {
		a.dataMade = min(max(2*a.dataMade, minArenaBytes), maxArenaBytes)
		a.data = make([]byte, 0, max(a.dataMade, need))
	}
	if len(a.rows) == 0 {
		a.rowsMade = min(max(2*a.rowsMade, minArenaRows), maxArenaRows)
		a.rows = make([]mvccpb.KeyValue, a.rowsMade)
	}
	kv := &a.rows[0]
	a.rows = a.rows[1:]

	from := len(a.data)
	data, err := appendUserKey(a.data, r.prefix)
	if err != nil {
		return nil, err
	}
	kv.Key = data[from:len(data):len(data)]
	if !opt.KeysOnly && len(r.value) > 0 {
		from = len(data)
		if data, err = r.appendValue(data); err != nil {
			return nil, fmt.Errorf("mvcc: key %q at %d: %w", kv.Key, r.modRevision, err)
		}
		kv.Value = data[from:len(data):len(data)]
	}
	a.data = data
	kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease = r.createRevision, r.modRevision, r.version.version, r.lease
	importmark.SetSource(kv, r.sourceRevision)
	return kv, nil
}
