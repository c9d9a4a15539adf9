package admin

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// ConsoleOverview holds the answers of ClusterStatus, RangeMap and ListJobs.
type ConsoleOverview struct {
	Status *adminpb.ClusterStatusResponse
	Ranges *adminpb.RangeMapResponse
	// Jobs is nil if the sequencer did not supply them.
	Jobs *adminpb.ListJobsResponse
}

// Overview answers three calls for the console from one survey, because the sequencer visits every range for each of
// them while writes wait.
func (s *statusService) Overview(ctx context.Context, r *adminpb.RangeMapRequest) (*ConsoleOverview, error) {
	if _, err := checkViewer(ctx, s.access); err != nil {
		return nil, err
	}
	asked := askProxies(ctx, s.inspector)
	v, ranges, err := s.surveyForMap(ctx, r)
	proxies := <-asked
	if err != nil {
		return nil, err
	}
	v.proxies = proxies
	o := &ConsoleOverview{Status: v.status(), Ranges: ranges}
	if o.Status.Jobs != nil {
		o.Jobs = jobList(v.memberJobs, v.planner)
	}
	return o, nil
}

// encode returns a JSON object with the answers that are present.
func (o *ConsoleOverview) encode() ([]byte, error) {
	var parts struct {
		Jobs   json.RawMessage `json:"jobs,omitempty"`
		Ranges json.RawMessage `json:"ranges"`
		Status json.RawMessage `json:"status"`
	}
	var jobsErr, rangesErr, statusErr error
	if o.Jobs != nil {
		parts.Jobs, jobsErr = encodeMessage(o.Jobs)
	}
	parts.Ranges, rangesErr = encodeMessage(o.Ranges)
	parts.Status, statusErr = encodeMessage(o.Status)
	if err := cmp.Or(jobsErr, rangesErr, statusErr); err != nil {
		return nil, err
	}
	return json.Marshal(parts)
}
