package tlsport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// maxReportedSerials bounds the size of a status.
const maxReportedSerials = 1000

// authorities returns those whose revocations matter now: the trusted CAs, and the issuers of the lists in use, which may be
// intermediate ones.
func (s tlsSet) authorities() (all []authority) {
	add := func(a authority) {
		if !slices.ContainsFunc(all, a.is) {
			all = append(all, a)
		}
	}
	for _, ca := range s[trustedFile].chain() {
		add(asAuthority(ca))
	}
	for _, l := range s[revokedEver].lists {
		add(l.issuer)
	}
	return all
}

// listsOf returns the lists in use of an authority.
func (s tlsSet) listsOf(a authority) []revocationList {
	return slices.DeleteFunc(slices.Clone(s[revokedEver].lists), func(l revocationList) bool { return !l.issuer.is(a) })
}

// revokedBy returns the revocations of an authority: the current ones that the file lacks, and those that it lists.
func (s tlsSet) revokedBy(a authority, now time.Time) (lacking, listed []string) {
	inFile := serials{}
	for _, l := range s.listsOf(a) {
		maps.Copy(inFile, l.revoked)
		maps.Copy(inFile, l.held)
	}
	lacking = slices.DeleteFunc(s[revokedEver].revoked.currentOf(a, now.Unix()), func(serial string) bool { return inFile[serial] != 0 })
	return lacking, slices.Sorted(maps.Keys(inFile))
}

// outdated says why the file of revocation lists is out of date, or returns "".
func (s tlsSet) outdated(now time.Time) string {
	for _, a := range s.authorities() {
		lacking, _ := s.revokedBy(a, now)
		if len(lacking) > 0 {
			return fmt.Sprintf("it lacks %s of %q, which this server still applies (serial numbers %s)",
				risk.Amount(len(lacking), "revocation"), a.Name, risk.Few(lacking, 3))
		}
		lists := s.listsOf(a)
		if len(lists) == 0 {
			continue
		}
		newest := slices.MaxFunc(lists, func(a, b revocationList) int { return cmp.Compare(a.currentUntil, b.currentUntil) })
		if newest.currentUntil < now.Unix() {
			return fmt.Sprintf("the list of %q was due for an update at %s", a.Name, time.Unix(newest.currentUntil, 0).UTC().Format(time.RFC3339))
		}
	}
	return ""
}

// describeRevocations lets a status compare this server's revocations with those of others.
func (s tlsSet) describeRevocations(now time.Time) (all []*adminpb.TLSRevocations) {
	for _, a := range s.authorities() {
		serials := slices.Concat(s.revokedBy(a, now))
		all = append(all, &adminpb.TLSRevocations{
			Name: validText(a.Name), Key: a.Key, KeyId: a.KeyID, Count: uint32(len(serials)), Serials: serials[:min(len(serials), maxReportedSerials)],
		})
	}
	return all
}
