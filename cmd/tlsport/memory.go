package tlsport

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// memoryFormat is the version of the encoded revocations.
const memoryFormat = 1

// Store keeps a port's revocations across restarts.
type Store interface {
	// Name is for messages.
	Name() string
	// Read returns nil if nothing was written.
	Read() ([]byte, error)
	// Write replaces the content durably.
	Write([]byte) error
}

// NoStore is the Store of a server without a disk.
type NoStore struct{}

func (NoStore) Name() string          { return "memory" }
func (NoStore) Read() ([]byte, error) { return nil, nil }
func (NoStore) Write([]byte) error    { return nil }

// memory has every revocation that a port has seen. It only grows, so no file can bring a revoked certificate back.
type memory struct {
	store Store
	all   revocations
	// encoded is all in the stored form, and digest its fingerprint. Both are empty while nothing is revoked.
	encoded []byte
	digest  string
	// saved is the digest of what the store has, and failure why that is behind.
	saved   string
	failure error
}

// storedRevocations is the stored form of a memory.
type storedRevocations struct {
	Format      uint32            `json:"format"`
	Authorities []storedAuthority `json:"authorities"`
	// Held are the certificates on hold. They are sent to proxies, and never stored.
	Held []storedAuthority `json:"held,omitempty"`
}

type storedAuthority struct {
	authority
	Revoked serials `json:"revoked"`
}

// loadMemory reads a store.
func loadMemory(store Store) (*memory, error) {
	m := &memory{store: store}
	encoded, err := store.Read()
	if err == nil && encoded != nil {
		_, err = m.addEncoded(encoded)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; if the revocation list is complete, delete this file", store.Name(), err)
	}
	m.saved = m.digest
	return m, nil
}

// stored returns the revocations in a fixed order.
func (r revocations) stored() (list []storedAuthority) {
	for _, a := range slices.SortedFunc(maps.Keys(r), compareAuthorities) {
		list = append(list, storedAuthority{a, r[a]})
	}
	return list
}

// withStored returns the union of r and some stored revocations.
func (r revocations) withStored(list []storedAuthority) revocations {
	for _, a := range list {
		r = r.with(a.authority, a.Revoked)
	}
	return r
}

// addEncoded takes in the stored form of a memory. It returns the certificates on hold, which only that of another server has.
func (m *memory) addEncoded(encoded []byte) (held []storedAuthority, _ error) {
	var stored storedRevocations
	if err := json.Unmarshal(encoded, &stored); err != nil {
		return nil, err
	}
	if stored.Format > memoryFormat {
		return nil, &durable.NewerFormatError{What: "the record of revocations", Format: stored.Format, Known: memoryFormat}
	}
	if stored.Format == 0 {
		return nil, errors.New("it is no record of revocations")
	}
	m.all = m.all.withStored(stored.Authorities)
	m.encode()
	return stored.Held, nil
}

// addLists takes in what some lists revoke for good.
func (m *memory) addLists(lists []revocationList) {
	for _, l := range lists {
		m.all = m.all.with(l.issuer, l.revoked)
	}
	m.encode()
}

func (m *memory) encode() {
	if len(m.all) == 0 {
		return
	}
	stored := storedRevocations{Format: memoryFormat, Authorities: m.all.stored()}
	m.encoded, _ = json.Marshal(stored) // It has only strings and numbers.
	m.digest = adminpb.Fingerprint(m.encoded)
}

// save writes to the store if that is behind. A failure stays in m.failure until a later call succeeds.
func (m *memory) save() {
	if m.saved == m.digest {
		return
	}
	m.failure = m.store.Write(m.encoded)
	if m.failure == nil {
		m.saved = m.digest
	}
}

// remember adds the lists of a set to the memory, and returns the set's content for revokedEver. The caller holds p.mu.
func (p *Port) remember(set tlsSet) *tlsContent {
	c := new(tlsContent)
	if set[revokedFile] != nil {
		cas := slices.Concat(set[trustedFile].chain(), p.inUse[trustedFile].chain())
		for _, l := range set[revokedFile].lists {
			c.lists = append(c.lists, l.attributed(cas))
		}
	}
	p.memory.addLists(c.lists)
	p.memory.save()
	p.sent = nil
	c.revoked = p.memory.all.withStored(p.heldByMembers)
	for _, l := range c.lists {
		c.revoked = c.revoked.with(l.issuer, l.held)
	}
	return c
}
