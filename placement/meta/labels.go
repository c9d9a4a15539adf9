package meta

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// KeepLabels gives the record of a node that has started again the labels that it had, except where its configuration has
// changed since its last start. So the last change wins, whether it was an operator's or the configuration's.
func KeepLabels(record, known *placementpb.Node) {
	record.Zone, record.Labels = known.Zone, known.Labels
	var changes []*placementpb.Label
	for _, dropped := range labelsNotIn(known.ConfiguredLabels, record.ConfiguredLabels) {
		changes = append(changes, &placementpb.Label{Key: dropped.Key})
	}
	record.ChangeLabels(append(changes, labelsNotIn(record.ConfiguredLabels, known.ConfiguredLabels)...))
}

func labelsNotIn(labels, others []*placementpb.Label) []*placementpb.Label {
	return slices.DeleteFunc(slices.Clone(labels), func(l *placementpb.Label) bool {
		return slices.ContainsFunc(others, func(other *placementpb.Label) bool { return proto.Equal(l, other) })
	})
}
