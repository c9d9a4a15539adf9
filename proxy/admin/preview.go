package admin

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// acceptedRisks returns the flags of the risks that an operator's request accepts, for PlacementRequest.Accepted.
func acceptedRisks(request proto.Message) (flags []string) {
	m := request.ProtoReflect()
	for _, flag := range []risk.Flag{risk.AllowFewerFailures, risk.AllowSingleCopy} {
		field := m.Descriptor().Fields().ByName(protoreflect.Name(strings.ReplaceAll(string(flag), "-", "_")))
		if field != nil && m.Get(field).Bool() {
			flags = append(flags, string(flag))
		}
	}
	return flags
}

// refusalOf returns the error of a request that the sequencer has refused for its risks.
func refusalOf(result *placementpb.PlacementResult) error {
	var risks []risk.Risk
	for _, r := range result.Risks {
		risks = append(risks, risk.Risk{Flag: risk.Flag(r.Flag), Message: r.Message})
	}
	return risk.Check(risks...)
}

// preview returns what the sequencer expects of a request, or nil if the result does not say.
func (p *plannerClient) preview(r *placementpb.PlacementRequest, result *placementpb.PlacementResult) *adminpb.PlacementPreview {
	from := result.GetPreview()
	if from == nil {
		return nil
	}
	survived := func(s *placementpb.Survival) *adminpb.FailuresSurvived {
		return &adminpb.FailuresSurvived{Nodes: s.GetNodes(), Zones: s.GetZones()}
	}
	preview := &adminpb.PlacementPreview{CopiedBytes: from.CopiedBytes, Before: survived(from.Before), After: survived(from.After)}
	members := p.members.List()
	for _, h := range from.Holdings {
		preview.Nodes = append(preview.Nodes, &adminpb.NodeData{
			NodeId: h.NodeId, Name: members.Get(h.NodeId).GetName(), BytesBefore: h.BytesBefore, BytesAfter: h.BytesAfter,
		})
	}
	for _, found := range result.Risks {
		if !slices.Contains(r.Accepted, found.Flag) {
			preview.Risks = append(preview.Risks, &adminpb.PlacementRisk{Flag: found.Flag, Message: found.Message})
		}
	}
	return preview
}
