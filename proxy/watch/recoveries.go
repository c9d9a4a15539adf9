package watch

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recovered takes the cluster's recoveries, and cancels the watchers that a new one concerns as compacted (R21). They
// may have seen events that are lost now, or never get some, so their clients must list again.
func (ss *streamSet) recovered(all *placementpb.Recoveries) {
	news := all.All[min(len(ss.recoveries.GetAll()), len(all.All)):]
	ss.recoveries = all
	if len(news) == 0 {
		return
	}
	recent := &placementpb.Recoveries{All: news}
	for _, number := range slices.Sorted(maps.Keys(ss.open)) {
		s := ss.open[number]
		for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
			w := s.watchers[id]
			if floor := recent.Floor(w.span()); w.first < floor {
				s.cancelCompacted(w, floor)
			}
		}
	}
}
