package admin

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	defaultMapColumns = 256
	maxMapColumns     = 1024
	maxMapKeyBytes    = 256
)

// RangeMap summarizes which nodes hold which ranges. Like ClusterStatus, it needs no quorum.
func (s *statusService) RangeMap(ctx context.Context, r *adminpb.RangeMapRequest) (*adminpb.RangeMapResponse, error) {
	v, columns, err := s.surveyForMap(ctx, r)
	if err != nil {
		return nil, err
	}
	return v.rangeMap(columns), nil
}

// surveyForMap checks the caller and the request, and collects what a map is drawn from.
func (s *statusService) surveyForMap(ctx context.Context, r *adminpb.RangeMapRequest) (v *clusterView, maxColumns int, err error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, 0, err
	}
	if r.MaxColumns > maxMapColumns {
		return nil, 0, status.Errorf(codes.InvalidArgument, "hawser: max_columns is %d; use at most %d", r.MaxColumns, maxMapColumns)
	}
	v, err = s.surveyor.survey(ctx, true)
	if err != nil {
		return nil, 0, err
	}
	if hideKeys {
		v.hideKeys()
	}
	return v, cmp.Or(int(r.MaxColumns), defaultMapColumns), nil
}

func (v *clusterView) rangeMap(maxColumns int) *adminpb.RangeMapResponse {
	resp := &adminpb.RangeMapResponse{}
	rows := make(map[uint64]int)
	for row, n := range v.nodes.GetNodes() {
		resp.NodeIds, rows[n.NodeId] = append(resp.NodeIds, n.NodeId), row
	}
	figures := make(map[uint64]*placementpb.RangeStats, len(v.planner.GetRanges()))
	for _, f := range v.planner.GetRanges() {
		figures[f.RangeId] = f
	}
	leaders := rangeLeaders(v.loads)
	columnOf := make(map[uint64]*adminpb.RangeMapColumn, len(v.ranges))
	columns := min(maxColumns, len(v.ranges))
	for i := range columns {
		ranges := v.ranges[i*len(v.ranges)/columns : (i+1)*len(v.ranges)/columns]
		first := ranges[0]
		c := &adminpb.RangeMapColumn{
			Start: first.Start[:min(len(first.Start), maxMapKeyBytes)], FirstRangeId: first.RangeId, Ranges: uint32(len(ranges)),
			Voters: make([]uint32, len(rows)), Learners: make([]uint32, len(rows)), Leaders: make([]uint32, len(rows)),
		}
		var bytes uint64
		var writes float32
		for _, d := range ranges {
			columnOf[d.RangeId] = c
			bytes, writes = bytes+figures[d.RangeId].GetBytes(), writes+figures[d.RangeId].GetWritesPerSecond()
			for _, replica := range d.Replicas {
				row, member := rows[replica.NodeId]
				switch {
				case !member:
				case replica.Learner:
					c.Learners[row]++
				case leaders[d.RangeId] == replica.NodeId:
					c.Leaders[row]++
					c.Voters[row]++
				default:
					c.Voters[row]++
				}
			}
		}
		if v.planner != nil {
			c.Bytes, c.WritesPerSecond = &bytes, &writes
		}
		resp.Columns = append(resp.Columns, c)
	}
	r := v.replication()
	for _, id := range r.unavailable {
		columnOf[id].Unavailable++
	}
	for _, id := range r.underReplicated {
		columnOf[id].UnderReplicated++
	}
	return resp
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
