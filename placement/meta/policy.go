package meta

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// NotFoundError rejects a change that names a quota, limit or user that does not exist.
type NotFoundError struct{ error }

// ChangePolicy returns the policy after a change, or the reason to reject it, which is meant for
// the operator. Policies are immutable.
func ChangePolicy(p *placementpb.Policy, c *placementpb.PolicyChange, users *auth.State) (_ *placementpb.Policy, err error) {
	next := &placementpb.Policy{Quotas: p.GetQuotas(), Limits: p.GetLimits()}
	switch {
	case c.GetQuota() != nil:
		next.Quotas, err = changeQuota(next, c.GetQuota())
	case c.GetLimit() != nil:
		next.Limits, err = changeLimit(next, c.GetLimit(), users)
	default:
		err = errors.New("the request names no quota and no limit")
	}
	if err != nil {
		return nil, err
	}
	return next, nil
}

// replaced returns a copy of list with items at a position, instead of what was found there.
func replaced[T any](list []T, at int, found bool, items ...T) []T {
	if found {
		return slices.Concat(list[:at], items, list[at+1:])
	}
	return slices.Concat(list[:at], items, list[at:])
}

func quotaBounds(q *placementpb.PrefixQuota) []int64 { return []int64{q.GetBytes(), q.GetKeys()} }

func limitBounds(l *placementpb.UserLimit) []int64 {
	return []int64{l.GetRequestsPerSecond(), l.GetBytesPerSecond(), l.GetWatchers(), l.GetLeases()}
}

func checkBounds(bounds []int64) error {
	if slices.Min(bounds) < 0 || slices.Max(bounds) > placementpb.MaxPolicyValue {
		return fmt.Errorf("sizes and counts must not be negative or above %d", int64(placementpb.MaxPolicyValue))
	}
	return nil
}

func checkQuota(q *placementpb.PrefixQuota) error {
	switch {
	case len(q.Prefix) == 0:
		return errors.New("the prefix must not be empty; --quota-backend-bytes bounds the whole keyspace")
	case len(q.Prefix) > placementpb.MaxQuotaPrefixBytes:
		return fmt.Errorf("the prefix has %d bytes; use at most %d", len(q.Prefix), placementpb.MaxQuotaPrefixBytes)
	}
	return checkBounds(quotaBounds(q))
}

func checkLimit(l *placementpb.UserLimit, users *auth.State) error {
	switch {
	case len(l.User) > placementpb.MaxLimitUserBytes:
		return fmt.Errorf("the user's name has %d bytes; limits allow at most %d", len(l.User), placementpb.MaxLimitUserBytes)
	case users.User(l.User) == nil:
		return NotFoundError{fmt.Errorf("user %q does not exist", l.User)}
	}
	return checkBounds(limitBounds(l))
}

func changeQuota(p *placementpb.Policy, change *placementpb.PrefixQuota) ([]*placementpb.PrefixQuota, error) {
	if err := checkQuota(change); err != nil {
		return nil, err
	}
	q := &placementpb.PrefixQuota{}
	at, found := p.FindQuota(change.Prefix)
	if found {
		q = proto.CloneOf(p.Quotas[at])
	}
	proto.Merge(q, change)
	switch removes := slices.Max(quotaBounds(q)) == 0; {
	case removes && found:
		return replaced(p.Quotas, at, found), nil
	case removes:
		return nil, NotFoundError{fmt.Errorf("prefix %q has no quota", q.Prefix)}
	case found:
		return replaced(p.Quotas, at, found, q), nil
	case len(p.Quotas) >= placementpb.MaxQuotas:
		return nil, fmt.Errorf("a cluster can have at most %d quotas", placementpb.MaxQuotas)
	}
	for _, other := range p.Quotas[max(at-1, 0):min(at+1, len(p.Quotas))] {
		if bytes.HasPrefix(q.Prefix, other.Prefix) || bytes.HasPrefix(other.Prefix, q.Prefix) {
			return nil, fmt.Errorf("prefix %q overlaps the quota of %q; quotas cannot be nested", q.Prefix, other.Prefix)
		}
	}
	return replaced(p.Quotas, at, found, q), nil
}

func changeLimit(p *placementpb.Policy, change *placementpb.UserLimit, users *auth.State) ([]*placementpb.UserLimit, error) {
	if err := checkLimit(change, users); err != nil {
		return nil, err
	}
	l := &placementpb.UserLimit{}
	at, found := p.FindLimit(change.User)
	if found {
		l = proto.CloneOf(p.Limits[at])
	}
	proto.Merge(l, change)
	switch removes := slices.Max(limitBounds(l)) == 0; {
	case removes && found:
		return replaced(p.Limits, at, found), nil
	case removes:
		return nil, NotFoundError{fmt.Errorf("user %q has no limit", l.User)}
	case !found && len(p.Limits) >= placementpb.MaxLimits:
		return nil, fmt.Errorf("a cluster can have limits for at most %d users", placementpb.MaxLimits)
	}
	return replaced(p.Limits, at, found, l), nil
}

// CheckPolicy verifies a policy that was stored. p may be nil.
func CheckPolicy(p *placementpb.Policy, users *auth.State) error {
	for i, q := range p.GetQuotas() {
		if err := checkQuota(q); err != nil {
			return err
		}
		if i > 0 && (bytes.Compare(p.Quotas[i-1].Prefix, q.Prefix) > 0 || bytes.HasPrefix(q.Prefix, p.Quotas[i-1].Prefix)) {
			return fmt.Errorf("the quota of %q is out of order or overlaps another", q.Prefix)
		}
	}
	for i, l := range p.GetLimits() {
		if err := checkLimit(l, users); err != nil {
			return err
		}
		if i > 0 && p.Limits[i-1].User >= l.User {
			return fmt.Errorf("the limit of %q is out of order", l.User)
		}
	}
	return nil
}

// Policy returns the quotas, and the limits of existing users. The result is immutable and not nil.
func (s *State) Policy() *placementpb.Policy { return s.policy }

func namedRow(kind byte, name []byte) []byte {
	sum := sha256.Sum256(name)
	return rowKey(kind, binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:]))
}

func (s *State) changePolicy(e *entry, c *placementpb.PolicyChange) error {
	next, err := ChangePolicy(s.policy, c, s.auth)
	if err != nil {
		return e.invalid("change of policy: %v", err)
	}
	s.policy = next
	if q := c.GetQuota(); q != nil {
		if at, found := next.FindQuota(q.Prefix); found {
			e.set(namedRow(quotaRow, q.Prefix), next.Quotas[at])
		} else {
			e.drop(namedRow(quotaRow, q.Prefix))
		}
	} else if user := c.GetLimit().User; next.LimitOf(user) != nil {
		e.set(namedRow(limitRow, []byte(user)), next.LimitOf(user))
	} else {
		e.drop(namedRow(limitRow, []byte(user)))
	}
	return nil
}

// dropLimit drops the limit of a deleted user. If it had none, the policy stays the same value.
func (s *State) dropLimit(e *entry, user string) {
	if at, found := s.policy.FindLimit(user); found {
		s.policy = &placementpb.Policy{Quotas: s.policy.Quotas, Limits: replaced(s.policy.Limits, at, true)}
		e.drop(namedRow(limitRow, []byte(user)))
	}
}

func (e *entry) setPolicy(p *placementpb.Policy) {
	for _, q := range p.GetQuotas() {
		e.set(namedRow(quotaRow, q.Prefix), q)
	}
	for _, l := range p.GetLimits() {
		e.set(namedRow(limitRow, []byte(l.User)), l)
	}
}

// sortPolicy orders the loaded quotas and limits, and verifies them.
func (s *State) sortPolicy() error {
	slices.SortFunc(s.policy.Quotas, func(a, b *placementpb.PrefixQuota) int { return bytes.Compare(a.Prefix, b.Prefix) })
	slices.SortFunc(s.policy.Limits, func(a, b *placementpb.UserLimit) int { return strings.Compare(a.User, b.User) })
	if err := CheckPolicy(s.policy, s.auth); err != nil {
		return corruptState("policy: %v", err)
	}
	return nil
}
