package backup

import (
	"fmt"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
)

const maxExamples = 5

// examples counts the occurrences of one finding and keeps the first few.
type examples struct {
	first []string
	count int
}

func (e *examples) add(format string, args ...any) {
	if e.count++; e.count <= maxExamples {
		e.first = append(e.first, fmt.Sprintf(format, args...))
	}
}

// String lists the examples.
func (e *examples) String() string {
	list := strings.Join(e.first, ", ")
	if e.count > maxExamples {
		list += fmt.Sprintf(" and %d more", e.count-maxExamples)
	}
	return list
}

// warning returns one sentence, or none if nothing was found.
func (e *examples) warning(finding string) []string {
	if e.count == 0 {
		return nil
	}
	return []string{finding + ": " + e.String() + "."}
}

// checkAlarms refuses data for which etcd had CORRUPT alarms, unless that is accepted. A restored etcd
// would reject requests, but the alarms name members of the old cluster, so Hawser does not restore them.
func checkAlarms(members []uint64, accepted bool) error {
	if len(members) == 0 {
		return nil
	}
	var ids examples
	for _, id := range members {
		ids.add("%x", id)
	}
	return risk.Check(risk.New(risk.AllowCorruptData, accepted,
		"etcd had a CORRUPT alarm for the members %v, so the data may be wrong, or a promotion has fenced it and it is outdated; "+
			"use the promoted cluster or a snapshot from before the alarm", &ids))
}
