package placementpb

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// DefaultRule is the name of the rule for the meta group, and for the keys that no other covers.
	DefaultRule = "default"
	// MaxRules bounds the rules, which travel with every change of members.
	MaxRules = 256
	// MaxReplicas is the most voters that a range can be given.
	MaxReplicas = 7
	// maxPrefixBytes bounds the prefix of a rule.
	maxPrefixBytes = 1 << 10
)

var ruleName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// plainDefault stands for a default rule that is not stored.
var plainDefault = &Rule{Name: DefaultRule}

// Check says what is wrong with a rule that an operator gives.
func (r *Rule) Check() error {
	switch {
	case !ruleName.MatchString(r.GetName()):
		return fmt.Errorf("%.64q is not the name of a rule, which has up to 63 letters, digits and the characters . _ -", r.GetName())
	case r.Name == DefaultRule && len(r.Prefix) > 0:
		return errors.New("the default rule covers all other keys, and takes no prefix")
	case r.Name != DefaultRule && len(r.Prefix) == 0:
		return fmt.Errorf("rule %s needs a prefix; the rule for all other keys is named %s", r.Name, DefaultRule)
	case len(r.Prefix) > maxPrefixBytes:
		return fmt.Errorf("the prefix of a rule has at most %d bytes", maxPrefixBytes)
	case r.Replicas > MaxReplicas:
		return fmt.Errorf("replicas must be between 1 and %d", MaxReplicas)
	}
	return errors.Join(CheckLabels(r.Require), CheckLabels(r.Forbid), CheckLabels(r.Leader))
}

// Admits reports whether a member may hold the rule's keys. A nil rule admits every member.
func (r *Rule) Admits(n *Node) bool {
	return n.matches(r.GetRequire()) && !slices.ContainsFunc(r.GetForbid(), n.has)
}

// Prefers reports whether a member should lead the rule's ranges. Another leads only while none of those can.
func (r *Rule) Prefers(n *Node) bool { return r.Admits(n) && n.matches(r.GetLeader()) }

// LimitsMembers reports whether the rule may not admit some member.
func (r *Rule) LimitsMembers() bool { return len(r.GetRequire())+len(r.GetForbid()) > 0 }

// HasLabels reports whether the rule names any label.
func (r *Rule) HasLabels() bool {
	return len(r.GetRequire())+len(r.GetForbid())+len(r.GetLeader()) > 0
}

// Rules returns the cluster's rules, or nil if it has none.
func (l *NodeList) Rules() *Rules { return l.GetHeader().GetSettings().GetRules() }

// All returns the rules, of which the default rule is the first. The caller must not change them.
func (s *Rules) All() []*Rule {
	stored := s.GetRules()
	if len(stored) > 0 && len(stored[0].Prefix) == 0 {
		return stored
	}
	return append([]*Rule{plainDefault}, stored...)
}

// Named returns the rule with a name, or nil.
func (s *Rules) Named(name string) *Rule {
	all := s.All()
	if i := slices.IndexFunc(all, func(r *Rule) bool { return r.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// For returns the rule with the longest prefix of a key. That of the empty key is the default rule.
func (s *Rules) For(key []byte) *Rule {
	for _, r := range slices.Backward(s.GetRules()) {
		if bytes.HasPrefix(key, r.Prefix) {
			return r
		}
	}
	return plainDefault
}

// Boundaries returns the ends of all prefixes, ascending. No range may reach across one.
func (s *Rules) Boundaries() (keys [][]byte) {
	for _, r := range s.GetRules() {
		span := rangepb.PrefixSpan(r.Prefix)
		keys = append(keys, span.Start, span.End)
	}
	keys = slices.DeleteFunc(keys, func(key []byte) bool { return len(key) == 0 })
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// With returns a copy of the rules that has r in place of any with its name.
func (s *Rules) With(r *Rule) *Rules {
	next := s.Without(r.Name)
	if r.Name != DefaultRule || r.HasLabels() {
		next.Rules = append(next.Rules, r)
	}
	slices.SortFunc(next.Rules, func(a, b *Rule) int { return bytes.Compare(a.Prefix, b.Prefix) })
	return next
}

// Without returns a copy of the rules that lacks the one with a name.
func (s *Rules) Without(name string) *Rules {
	return &Rules{Rules: slices.DeleteFunc(slices.Clone(s.GetRules()), func(r *Rule) bool { return r.Name == name })}
}
