package inspect

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// FailureKey returns the Key of an Operation of the kind Failure. It truncates both of its parts.
func FailureKey(method, reason string) []byte {
	return []byte(shortName(method) + "\x00" + strings.ToValidUTF8(reason[:min(len(reason), MaxKeyBytes-maxNameBytes-1)], "?"))
}

type failure struct{ address, user, method, reason string }

// failures has the rate of each.
type failures map[failure]float32

func (rates failures) mostFrequent(limit int) (list []*adminpb.Failure) {
	all := slices.SortedFunc(maps.Keys(rates), func(a, b failure) int {
		return cmp.Or(cmp.Compare(rates[b], rates[a]), slices.Compare([]string{a.address, a.user, a.method, a.reason}, []string{b.address, b.user, b.method, b.reason}))
	})
	for _, f := range all[:min(len(all), limit)] {
		list = append(list, &adminpb.Failure{Address: f.address, User: f.user, Method: f.method, Reason: f.reason, PerSecond: rates[f]})
	}
	return list
}
