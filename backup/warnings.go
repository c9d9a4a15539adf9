package backup

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/risk"
)

const maxExamples = 5

// warning returns one sentence with the first few occurrences of a finding, or none if there are none.
func warning(finding string, occurrences []string) []string {
	if len(occurrences) == 0 {
		return nil
	}
	return []string{finding + ": " + risk.Few(occurrences, maxExamples) + "."}
}

// checkAlarms refuses data for which etcd had CORRUPT alarms, unless that is accepted. A restored etcd
// would reject requests, but the alarms name members of the old cluster, so Hawser does not restore them.
func checkAlarms(members []uint64, accepted bool) error {
	if len(members) == 0 {
		return nil
	}
	var ids []string
	for _, id := range members {
		ids = append(ids, fmt.Sprintf("%x", id))
	}
	return risk.Check(risk.New(risk.AllowCorruptData, accepted,
		"etcd had a CORRUPT alarm for the members %v, so the data may be wrong, or a promotion has fenced it and it is outdated; "+
			"use the promoted cluster or a snapshot from before the alarm", risk.Few(ids, maxExamples)))
}
