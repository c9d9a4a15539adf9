package inspect

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// settings are values as text, by the words that name them at the start of a sentence.
type settings map[string]string

func noteSettings(note note, before, after settings) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if after[name] != before[name] {
			note(setting, 0, "%s is now %s.", name, after[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, kept := after[name]; !kept {
			note(setting, 0, "%s was removed.", name)
		}
	}
}

// settingsOf returns the rules, and the cluster settings that are set. replicas is the default of that setting.
func settingsOf(members *placementpb.NodeList, replicas uint32) settings {
	all := settings{"The setting replicas": fmt.Sprint(cmp.Or(members.GetHeader().GetReplicas(), replicas))}
	stored := members.GetHeader().GetSettings()
	for name, value := range fieldsOf(stored) {
		all["The setting "+name] = value
	}
	for name, value := range fieldsOf(stored.GetTenantDefaults()) {
		all["The setting tenant-"+strings.Replace(name, "history-bytes", "history-quota", 1)] = value
	}
	for _, rule := range stored.GetRules().All() {
		name := "The rule " + rule.Name
		if len(rule.Prefix) > 0 {
			name += " of " + adminpb.KeyText(rule.Prefix)
		}
		all[name] = ruleText(rule)
	}
	return all
}

// ruleText leaves out the replicas of the default rule, which are a setting.
func ruleText(rule *placementpb.Rule) string {
	var parts []string
	if rule.Replicas != 0 {
		parts = append(parts, fmt.Sprint("replicas ", rule.Replicas))
	}
	add := func(verb string, labels []*placementpb.Label) {
		if len(labels) > 0 {
			parts = append(parts, verb+" "+labelsText(labels))
		}
	}
	add("require", rule.Require)
	add("forbid", rule.Forbid)
	add("leader", rule.Leader)
	return cmp.Or(strings.Join(parts, ", "), "without labels")
}

func labelsText(labels []*placementpb.Label) string {
	return cmp.Or(strings.Join(placementpb.FormatLabels(labels), " "), "none")
}

// boundsNotIn returns the quotas of prefixes and the limits of users that p has and other does not.
func boundsNotIn(p, other *placementpb.Policy) settings {
	bounds := settings{}
	byPrefix := func(a, b *placementpb.PrefixQuota) int { return bytes.Compare(a.Prefix, b.Prefix) }
	for _, q := range notIn(p.GetQuotas(), other.GetQuotas(), byPrefix) {
		bounds["The quota of "+adminpb.KeyText(q.Prefix)] = boundsText(q)
	}
	byUser := func(a, b *placementpb.UserLimit) int { return strings.Compare(a.User, b.User) }
	for _, l := range notIn(p.GetLimits(), other.GetLimits(), byUser) {
		bounds["The limit of user "+adminpb.KeyText([]byte(l.User))] = boundsText(l)
	}
	return bounds
}

// notIn returns the messages to which sorted has no equal.
func notIn[M proto.Message](messages, sorted []M, compare func(a, b M) int) (missing []M) {
	for _, m := range messages {
		if i, found := slices.BinarySearchFunc(sorted, m, compare); !found || !proto.Equal(m, sorted[i]) {
			missing = append(missing, m)
		}
	}
	return missing
}

func boundsText(m proto.Message) string {
	fields := fieldsOf(m)
	delete(fields, "user")
	var bounds []string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		bounds = append(bounds, name+"="+fields[name])
	}
	return strings.Join(bounds, " ")
}

// fieldsOf returns the numbers, switches and strings that a message has, by the names that the commands
// use. It follows the message's definition, so a new setting needs no line here.
func fieldsOf(m proto.Message) map[string]string {
	fields := map[string]string{}
	m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name := strings.ReplaceAll(string(f.Name()), "_", "-")
		switch value := v.Interface().(type) {
		case bool:
			name, inverted := strings.CutSuffix(name, "-off")
			fields[name] = "off"
			if value != inverted {
				fields[name] = "on"
			}
		case string:
			fields[name] = strconv.Quote(value)
		case int64:
			fields[numberName(name)] = numberText(name, value)
		case uint64:
			fields[numberName(name)] = numberText(name, int64(value))
		}
		return true
	})
	return fields
}

// numberName returns the name of a field without its unit of time.
func numberName(field string) string {
	return strings.TrimSuffix(strings.TrimSuffix(field, "-ms"), "-seconds")
}

func numberText(field string, n int64) string {
	switch {
	case n == 0:
		return "off"
	case strings.HasSuffix(field, "-ms"):
		return DurationText(time.Duration(n) * time.Millisecond)
	case strings.HasSuffix(field, "-seconds"):
		return DurationText(time.Duration(n) * time.Second)
	case !strings.Contains(field, "bytes"):
		return fmt.Sprint(n)
	}
	return SizeText(n)
}

// SizeText writes the size of a setting in the largest unit that loses nothing, so that the commands read it back.
func SizeText[N int64 | uint64](bytes N) string {
	units := []string{"", "KiB", "MiB", "GiB", "TiB"}
	for len(units) > 1 && bytes != 0 && bytes%1024 == 0 {
		bytes, units = bytes/1024, units[1:]
	}
	return fmt.Sprint(bytes, units[0])
}

// DurationText writes the duration of a setting, without minutes and seconds at the end that are zero.
func DurationText(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}
