package tlsport

import (
	"encoding/json"
	"reflect"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Revocations returns all that a member's port refuses, for the Learn of a proxy. The result is immutable.
func (p *Port) Revocations() *placementpb.Revocations {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sent != nil {
		return p.sent
	}
	all := storedRevocations{Format: memoryFormat}
	if p.memory != nil {
		var held revocations
		for _, l := range p.inUse[revokedEver].lists {
			held = held.with(l.issuer, l.held)
		}
		all.Authorities, all.Held = p.memory.all.stored(), held.stored()
	}
	encoded, _ := json.Marshal(all) // It has only strings and numbers.
	p.sent = &placementpb.Revocations{Encoded: encoded, Digest: adminpb.Fingerprint(encoded)}
	return p.sent
}

// Learn adds the revocations of a member to an open port, and ends the connections that they refuse. The certificates
// that are on hold replace those of the last call. It reports whether anything was new.
func (p *Port) Learn(r *placementpb.Revocations) (changed bool, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.memory.digest
	held, err := p.memory.addEncoded(r.GetEncoded())
	if err != nil {
		return false, err
	}
	if p.memory.digest == before && reflect.DeepEqual(held, p.heldByMembers) {
		return false, nil
	}
	p.heldByMembers = held
	set := p.inUse
	set[revokedEver] = p.remember(set)
	p.use(set)
	return true, nil
}
