package adminpb

import (
	"bytes"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Child returns the entry one level below prefix that holds key, which must begin with prefix. It
// is a longer prefix that ends in '/', or else key itself. A '/' right after prefix ends no level,
// so the child of "" that holds "/a/b" is "/a/".
func Child(prefix, key []byte) (child []byte, isKey bool) {
	if from := len(prefix) + 1; from < len(key) {
		if slash := bytes.IndexByte(key[from:], '/'); slash >= 0 {
			return key[:from+slash+1], false
		}
	}
	return key, true
}

// EntryEnd returns the first key after a prefix or a single key, or nil if there is none.
func EntryEnd(prefix []byte, isKey bool) []byte {
	if isKey {
		return append(prefix[:len(prefix):len(prefix)], 0)
	}
	return rangepb.PrefixSpan(prefix).End
}
