package recovery

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/placement/auth"
)

// authMarkFormat is the version of the auth mark's row, which has its fields in order, big endian.
const authMarkFormat = 1

var (
	authMarkRows = durable.Rows{Format: authMarkFormat, BigEndian: true}
	authMarkKey  = durable.NodeKey("auth-mark")
)

// authMark says that an auth state was the committed one between two revisions of the keyspace. That
// stays true while a release runs that does not update the row.
type authMark struct {
	Revision, Digest uint64
	Enabled          bool
	From, Through    int64
}

// digestOf tells a committed state from a discarded one with the same auth revision. It leaves out
// the dates, which a replica loses under an earlier release.
func digestOf(s *auth.State) uint64 {
	h := fnv.New64a()
	fmt.Fprintln(h, s.Revision(), s.Enabled())
	for _, g := range s.Grants() {
		fmt.Fprintf(h, "%q%q%q", g.User, g.Start, g.End)
	}
	return h.Sum64()
}

// authMarker keeps the auth mark of a running node.
type authMarker struct {
	state *auth.State
	// mark has no digest until it is first stored.
	mark, stored authMark
}

func (a *authMarker) saw(state *auth.State, revision int64) {
	if state != a.state {
		a.state, a.mark = state, authMark{Revision: state.Revision(), Enabled: state.Enabled(), From: revision}
	}
	a.mark.Through = revision
}

// nextRow returns nil if the stored row is current, or if no user or role has ever existed.
func (a *authMarker) nextRow() []byte {
	if a.mark == a.stored || a.mark.Revision <= auth.FirstRevision {
		return nil
	}
	if a.mark.Digest == 0 {
		a.mark.Digest = digestOf(a.state)
	}
	if a.mark.Digest == a.stored.Digest { // A new subscription has brought the same state.
		a.mark.From = a.stored.From
	}
	a.stored = a.mark
	row, _ := binary.Append(authMarkRows.Begin(nil), binary.BigEndian, a.mark) // Its size is fixed.
	return authMarkRows.Seal(row, 0, authMarkKey)
}

// readAuthMark returns the zero value if there is no usable row.
func readAuthMark(r pebble.Reader) (m authMark, _ error) {
	row, found, err := pebblerow.Get(r, authMarkKey)
	if !found || err != nil {
		return m, err
	}
	payload, err := authMarkRows.Open("auth mark", authMarkKey, row)
	if err == nil {
		_, err = binary.Decode(payload, binary.BigEndian, &m)
	}
	return m, err
}
