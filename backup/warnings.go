package backup

import (
	"fmt"
	"strings"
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

// warning returns one sentence, or none if nothing was found.
func (e *examples) warning(finding string) []string {
	if e.count == 0 {
		return nil
	}
	list := strings.Join(e.first, ", ")
	if e.count > maxExamples {
		list += fmt.Sprintf(" and %d more", e.count-maxExamples)
	}
	return []string{finding + ": " + list + "."}
}

// corruptionWarning reports etcd's CORRUPT alarms. They name members of the old cluster, so they
// are not restored.
func corruptionWarning(members []uint64) []string {
	var ids examples
	for _, id := range members {
		ids.add("%x", id)
	}
	return ids.warning("The data may be wrong, and the new cluster will accept writes to it. " +
		"Verify it, or use a snapshot of a healthy member. etcd had an active CORRUPT alarm for these members")
}
