package main

import (
	"hash/crc32"
	"slices"

	"github.com/hawser-kv/hawser/proxy/audit"
)

// writes are the keys that a call may have changed, as its caller named them.
type writes struct {
	// keys has a fingerprint for each put and each delete of one key.
	keys   []uint32
	ranges *[]keyRange
	// Other keys may have been put or deleted, because the record omits some, or is that of a revoke.
	otherPuts, otherDeletes bool
}

// keyRange is that of a delete, or of a batch of puts. If the log has cut a bound, the range is the widest that is possible.
type keyRange struct {
	start, end string
	endIsCut   bool
	deleted    bool
}

func fingerprint(keyText string, deleted bool) uint32 {
	sum := crc32.ChecksumIEEE([]byte(keyText))
	if deleted {
		return ^sum
	}
	return sum
}

// writesOf returns the writes of a record, and whether it lists one that has changed a key.
func writesOf(r *record) (w writes, listed bool) {
	// Writes are listed before reads, so none is omitted after a read.
	omitted := r.KeysOmitted > 0
	var ranges []keyRange
	for _, k := range r.Keys {
		switch {
		case k.Op != "put" && k.Op != "delete":
			omitted = false
		case k.Op == "delete" && k.Deleted == 0:
		case k.LastKey != "":
			start, _ := audit.ParseText(k.Key)
			end, cut := audit.ParseText(k.LastKey)
			if !cut {
				end += "\x00"
			}
			ranges = append(ranges, keyRange{start: start, end: end, endIsCut: cut})
		case k.RangeEnd == "":
			w.keys = append(w.keys, fingerprint(k.Key, k.Op == "delete"))
		default:
			start, _ := audit.ParseText(k.Key)
			end, cut := audit.ParseText(k.RangeEnd)
			ranges = append(ranges, keyRange{start: start, end: end, endIsCut: cut, deleted: true})
		}
	}
	if ranges != nil {
		w.ranges = new(ranges)
	}
	w.otherPuts, w.otherDeletes = omitted, omitted || r.Call == revokeCall
	return w, w.keys != nil || ranges != nil
}

func (w *writes) include(key []byte, deleted bool) bool {
	switch {
	case deleted && w.otherDeletes, !deleted && w.otherPuts:
		return true
	case w.ranges != nil && slices.ContainsFunc(*w.ranges, func(r keyRange) bool { return r.deleted == deleted && r.contains(key) }):
		return true
	}
	return slices.Contains(w.keys, fingerprint(audit.KeyText(key), deleted))
}

func (r keyRange) contains(key []byte) bool {
	if string(key) < r.start {
		return false
	}
	return r.end == "\x00" || string(key) < r.end || r.endIsCut && len(key) >= len(r.end) && string(key[:len(r.end)]) == r.end
}
