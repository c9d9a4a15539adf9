package mvcc

import (
	"bytes"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifyCompressed checks that the compressed form of an effect, if it has one, is its value.
func (e *Effect) verifyCompressed() {
	if e.compressed == nil {
		return
	}
	if value, err := e.compressed.appendTo(nil); err != nil || !bytes.Equal(value, e.Value) {
		invariants.Failf("value %.64q (%d bytes) of %q decompresses to %.64q (%d bytes, error %v)", e.Value, len(e.Value), e.Key, value, len(value), err)
	}
}

// verifyWrittenOut checks that the keys which a step has taken out of the deletion before are still
// dead, now by their tombstones.
func (m *materialising) verifyWrittenOut(before *pendingDeletion) {
	end := m.p.start
	if m.done {
		end = before.end
	}
	r := m.s.plainAt(before.rev).open(before.start, end, livenessOnly)
	if r == nil {
		return
	}
	defer r.close()
	for k := r.next(); k.kv != nil; k = r.next() {
		if k.kv.ModRevision < before.rev && r.conclusive() {
			invariants.Failf("deletion of [%q, %q) at %d leaves %q of revision %d", before.start, before.end, before.rev, k.kv.Key, k.kv.ModRevision)
		}
	}
}

// verifyPrior checks that no version lies between an event and its prior, which may be gone already.
// Compaction would leave that version behind.
func (c *compaction) verifyPrior(e namedVersion) {
	versions, err := c.reader.openCursor(nil, nil, true)
	if err != nil {
		return
	}
	defer func() { _ = c.reader.release(versions) }() // an error belongs to whoever needs the rows
	it, own := versions.it, appendVersionKey(nil, e.key, e.rev, e.sub)
	if !it.SeekPrefixGE(own) || !bytes.Equal(it.Key(), own) || !it.Next() {
		return
	}
	if _, rev, sub, ok := splitVersionKey(it.Key()); ok && e.prior.compare(Place{rev, sub}) < 0 {
		invariants.Failf("event of %q at %d.%d names the prior %v; the versions have %v", e.key, e.rev, e.sub, e.prior, Place{rev, sub})
	}
}
