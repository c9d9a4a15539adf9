package placementpb

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// ZoneLabel is the key of the label that Node.Zone holds.
	ZoneLabel = "zone"
	// MaxLabels bounds the labels of a member, and each list of a rule.
	MaxLabels = 32
	// maxLabelBytes bounds a key, and a value.
	maxLabelBytes = 253
)

// labelKey includes the keys of Kubernetes' labels.
var labelKey = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._/-]*[A-Za-z0-9])?$`)

// ParseLabels returns the labels that are written as "key=value", in ascending order and without repetitions.
func ParseLabels(texts []string) ([]*Label, error) {
	var labels []*Label
	for _, text := range texts {
		key, value, _ := strings.Cut(text, "=")
		labels = append(labels, &Label{Key: key, Value: value})
	}
	slices.SortFunc(labels, CompareLabels)
	labels = slices.CompactFunc(labels, func(a, b *Label) bool { return CompareLabels(a, b) == 0 })
	return labels, CheckLabels(labels)
}

// ParseNodeLabels is ParseLabels for the labels of a member. Each key has one value, which can stand in a list.
func ParseNodeLabels(texts []string) ([]*Label, error) {
	labels, err := ParseLabels(texts)
	if err != nil {
		return nil, err
	}
	for i, l := range labels {
		if i > 0 && labels[i-1].Key == l.Key {
			return nil, fmt.Errorf("the label %s has two values, %q and %q", l.Key, labels[i-1].Value, l.Value)
		}
		if strings.Contains(l.Value, ",") || strings.TrimSpace(l.Value) != l.Value {
			return nil, fmt.Errorf("the value of the label %s must have no comma, and no white space around it", l.Key)
		}
	}
	return labels, nil
}

// CompareLabels orders labels by key, and then by value.
func CompareLabels(a, b *Label) int {
	return cmp.Or(cmp.Compare(a.GetKey(), b.GetKey()), cmp.Compare(a.GetValue(), b.GetValue()))
}

// CheckLabelKey says what is wrong with the key of a label.
func CheckLabelKey(key string) error {
	if len(key) > maxLabelBytes || !labelKey.MatchString(key) {
		return fmt.Errorf("%.64q is not the key of a label, which has up to %d letters, digits and the characters . _ / - between them", key, maxLabelBytes)
	}
	return nil
}

// CheckLabels says what is wrong with some labels. A key may have several values.
func CheckLabels(labels []*Label) error {
	if len(labels) > MaxLabels {
		return fmt.Errorf("%d labels are more than the limit of %d", len(labels), MaxLabels)
	}
	for _, l := range labels {
		if err := CheckLabelKey(l.GetKey()); err != nil {
			return err
		}
		switch {
		case l.Value == "":
			return fmt.Errorf("the label %s has no value; write it as %[1]s=VALUE", l.Key)
		case len(l.Value) > maxLabelBytes || !utf8.ValidString(l.Value) || strings.ContainsFunc(l.Value, unicode.IsControl):
			return fmt.Errorf("the value of the label %s must be one line of text, of at most %d bytes", l.Key, maxLabelBytes)
		}
	}
	return nil
}

// FormatLabels writes each label as "key=value".
func FormatLabels(labels []*Label) (texts []string) {
	for _, l := range labels {
		texts = append(texts, l.Key+"="+l.Value)
	}
	return texts
}

// AllLabels returns the member's labels with its zone, ascending by key. The caller must not change them.
func (n *Node) AllLabels() []*Label {
	if n.GetZone() == "" {
		return n.GetLabels()
	}
	all := append(slices.Clone(n.Labels), &Label{Key: ZoneLabel, Value: n.Zone})
	slices.SortFunc(all, CompareLabels)
	return all
}

// ChangeLabels gives the member each of the labels, and removes those whose value is empty. It writes to none of the lists
// that the member had.
func (n *Node) ChangeLabels(changes []*Label) {
	labels := slices.Clone(n.Labels)
	for _, c := range changes {
		labels = slices.DeleteFunc(labels, func(l *Label) bool { return l.Key == c.Key })
		if c.Key == ZoneLabel {
			n.Zone = c.Value
		} else if c.Value != "" {
			labels = append(labels, c)
		}
	}
	slices.SortFunc(labels, CompareLabels)
	n.Labels = labels
}

// has reports whether the member has a label.
func (n *Node) has(l *Label) bool {
	if l.Key == ZoneLabel {
		return n.GetZone() == l.Value
	}
	return slices.ContainsFunc(n.GetLabels(), func(own *Label) bool { return own.Key == l.Key && own.Value == l.Value })
}

// matches reports whether the member has one of the values of each key in a selector.
func (n *Node) matches(selector []*Label) bool {
	for _, l := range selector {
		if !slices.ContainsFunc(selector, func(other *Label) bool { return other.Key == l.Key && n.has(other) }) {
			return false
		}
	}
	return true
}
