package admin

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	defaultMapColumns = 256
	maxMapColumns     = 1024
	maxMapKeyBytes    = 256
)

// RangeMap summarizes which nodes hold which ranges. Like ClusterStatus, it needs no quorum.
func (s *statusService) RangeMap(ctx context.Context, r *adminpb.RangeMapRequest) (*adminpb.RangeMapResponse, error) {
	_, m, err := s.surveyForMap(ctx, r)
	return m, err
}

// surveyForMap checks the caller and the request, and returns the map with the view that it was drawn from.
func (s *statusService) surveyForMap(ctx context.Context, r *adminpb.RangeMapRequest) (*clusterView, *adminpb.RangeMapResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, nil, err
	}
	if r.MaxColumns > maxMapColumns {
		return nil, nil, status.Errorf(codes.InvalidArgument, "hawser: max_columns is %d; use at most %d", r.MaxColumns, maxMapColumns)
	}
	v, err := s.surveyor.survey(ctx, true)
	if err != nil {
		return nil, nil, err
	}
	if hideKeys {
		v.hideKeys()
	}
	return v, v.rangeMap(r), nil
}

// rangeMap groups the ranges that r asks for into columns.
func (v *clusterView) rangeMap(r *adminpb.RangeMapRequest) *adminpb.RangeMapResponse {
	total := uint32(len(v.ranges))
	limit := min(cmp.Or(r.Limit, total), total)
	resp := &adminpb.RangeMapResponse{Offset: min(r.Offset, total-limit)}
	shown := v.ranges[resp.Offset:][:limit]
	m := &mapper{
		rows: make(map[uint64]int), figures: make(map[uint64]*placementpb.RangeStats, len(v.planner.GetRanges())),
		leaders: rangeLeaders(v.loads), ruleOf: v.ruleOf,
	}
	for row, n := range v.nodes.GetNodes() {
		resp.NodeIds = append(resp.NodeIds, n.NodeId)
		m.rows[n.NodeId] = row
	}
	for _, f := range v.planner.GetRanges() {
		m.figures[f.RangeId] = f
	}
	columnOf := make(map[uint64]*adminpb.RangeMapColumn, len(shown))
	columns := min(cmp.Or(int(r.MaxColumns), defaultMapColumns), len(shown))
	for i := range columns {
		ranges := shown[i*len(shown)/columns : (i+1)*len(shown)/columns]
		c := m.column(ranges)
		for _, d := range ranges {
			columnOf[d.RangeId] = c
		}
		resp.Columns = append(resp.Columns, c)
		resp.End = mapKey(ranges[len(ranges)-1].End)
	}
	replication := v.replication()
	for _, id := range replication.unavailable {
		if c := columnOf[id]; c != nil {
			c.Unavailable++
		}
	}
	for _, id := range replication.underReplicated {
		if c := columnOf[id]; c != nil {
			c.UnderReplicated++
		}
	}
	return resp
}

func mapKey(key []byte) []byte { return key[:min(len(key), maxMapKeyBytes)] }

// mapper has what the columns of a map are made from.
type mapper struct {
	// rows has each member's place in a column's lists.
	rows map[uint64]int
	// figures and leaders are by range.
	figures map[uint64]*placementpb.RangeStats
	leaders map[uint64]uint64
	ruleOf  func(*rangepb.RangeDescriptor) *placementpb.Rule
}

// column sums up consecutive ranges. It has no figures unless all of them have.
func (m *mapper) column(ranges []*rangepb.RangeDescriptor) *adminpb.RangeMapColumn {
	c := &adminpb.RangeMapColumn{
		Start: mapKey(ranges[0].Start), FirstRangeId: ranges[0].RangeId, Ranges: uint32(len(ranges)),
		Voters: make([]uint32, len(m.rows)), Learners: make([]uint32, len(m.rows)), Leaders: make([]uint32, len(m.rows)),
	}
	var bytes uint64
	var reads, writes float32
	known := true
	for _, d := range ranges {
		f := m.figures[d.RangeId]
		known = known && f != nil
		bytes += f.GetBytes()
		reads += f.GetReadsPerSecond()
		writes += f.GetWritesPerSecond()
		if rule := m.ruleOf(d).Name; !slices.Contains(c.Rules, rule) {
			c.Rules = append(c.Rules, rule)
		}
		for _, replica := range d.Replicas {
			row, member := m.rows[replica.NodeId]
			switch {
			case !member:
			case replica.Learner:
				c.Learners[row]++
			case m.leaders[d.RangeId] == replica.NodeId:
				c.Leaders[row]++
				c.Voters[row]++
			default:
				c.Voters[row]++
			}
		}
	}
	if known {
		c.Bytes, c.ReadsPerSecond, c.WritesPerSecond = &bytes, &reads, &writes
	}
	return c
}

// rangeLeaders returns the leading node of each range that has one. Of two claims, the one with
// the higher term wins.
func rangeLeaders(loads map[uint64]*placementpb.NodeLoad) map[uint64]uint64 {
	leaders, terms := make(map[uint64]uint64), make(map[uint64]uint64)
	for node, load := range loads { // in any order: no two lead a range in one term
		for _, l := range load.Leads {
			if l.Term > terms[l.RangeId] {
				leaders[l.RangeId], terms[l.RangeId] = node, l.Term
			}
		}
	}
	return leaders
}
