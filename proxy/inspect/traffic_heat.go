package inspect

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/cockroachdb/crlib/crbytes"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	periodSeconds = 10
	maxPeriods    = 360
	// MaxHistorySeconds is how far back the heat map goes.
	MaxHistorySeconds = maxPeriods * periodSeconds
	// MaxHeatKeyBytes truncates the keys of the heat map.
	MaxHeatKeyBytes = 96
	// maxPoints bounds the keys that a period keeps.
	maxPoints = 128
)

// period is the traffic of periodSeconds, at ascending keys.
type period struct {
	start  int64
	points []point
	calls  *adminpb.Calls
}

// point is the traffic of the keys from key up to the next point.
type point struct {
	key        string
	operations [kinds]float32
	bytes      float32
}

func (p *point) add(o point) {
	for kind := range kinds {
		p.operations[kind] += o.operations[kind]
	}
	p.bytes += o.bytes
}

// periodOf returns the start of the period that holds t, in Unix seconds.
func periodOf(t time.Time) int64 { return t.Unix() / periodSeconds * periodSeconds }

// lastPeriod condenses the ticks that began in the same period as the last one, which ends now.
func lastPeriod(ticks []*tick, now time.Time) *period {
	first := len(ticks) - 1
	start := periodOf(ticks[first].start)
	for first > 0 && periodOf(ticks[first-1].start) == start {
		first--
	}
	var points []point
	eachSample(ticks[first:], now, func(kind Kind, s *sample, rate float64) {
		if kind == Lease || kind == Failure {
			return
		}
		p := point{key: s.key()[:min(s.keyBytes, MaxHeatKeyBytes)], bytes: float32(rate * float64(s.bytes))}
		p.operations[kind] = float32(rate) * s.operations
		points = append(points, p)
	})
	slices.SortFunc(points, func(a, b point) int { return cmp.Compare(a.key, b.key) })
	points = mergePoints(points, func(a, b *point) bool { return a.key == b.key })
	var total point
	for _, p := range points {
		total.add(p)
	}
	// Each kind weighs the same, so that heavy reads do not blur light writes.
	share := func(p *point) (sum float32) {
		for kind := range kinds {
			if total.operations[kind] > 0 {
				sum += p.operations[kind] / total.operations[kind]
			}
		}
		return sum
	}
	// Load stays within its prefix unless there are too many of those.
	const keepPrefixes = 3
	for round, limit := 0, share(&total)/maxPoints; len(points) > maxPoints; round, limit = round+1, 1.5*limit {
		points = mergePoints(points, func(a, b *point) bool {
			return share(a)+share(b) <= limit && (round >= keepPrefixes || topPrefix(a.key) == topPrefix(b.key))
		})
	}
	points = slices.Clone(points)
	for i := range points {
		points[i].key = strings.Clone(points[i].key)
	}
	return &period{start, points, callRates(ticks[first:], now)}
}

func topPrefix(key string) string { return PrefixAt(nil, []byte(key), 2) }

// mergePoints adds each point to the one before it, if merge says so.
func mergePoints(points []point, merge func(a, b *point) bool) []point {
	kept := points[:0]
	for _, p := range points {
		if n := len(kept); n > 0 && merge(&kept[n-1], &p) {
			kept[n-1].add(p)
		} else {
			kept = append(kept, p)
		}
	}
	return kept
}

// steady returns a time as the wall clock would show it if it had not been set since the sampler began.
func (s *Sampler) steady(now time.Time) time.Time { return s.began.Add(now.Sub(s.began)) }

// Heat returns this server's history for mergeHeat on a server whose clock says theirs.
func (s *Sampler) Heat(r *adminpb.HeatMapRequest, now, theirs time.Time) (history []*adminpb.HeatPeriod) {
	now = s.steady(now)
	shift := theirs.Round(0).Sub(now).Round(periodSeconds * time.Second)
	ticks, periods := s.snapshot()
	prefix := string(r.Prefix)
	for _, p := range append(slices.Clip(periods), lastPeriod(ticks, now)) {
		if p.start < firstPeriod(r, now) || len(p.points) == 0 && p.calls.Reads == nil && p.calls.Writes == nil {
			continue
		}
		c := &adminpb.HeatMapColumn{StartUnixSeconds: p.start + int64(shift/time.Second), Calls: p.calls}
		h := &adminpb.HeatPeriod{Rates: c}
		for _, x := range p.points {
			if strings.HasPrefix(x.key, prefix) {
				h.Keys, c.Bytes = append(h.Keys, []byte(x.key)), append(c.Bytes, x.bytes)
				c.Reads, c.Writes = append(c.Reads, x.operations[Read]), append(c.Writes, x.operations[Write])
				c.WatchEvents = append(c.WatchEvents, x.operations[Watch])
			}
		}
		history = append(history, h)
	}
	return history
}

func firstPeriod(r *adminpb.HeatMapRequest, now time.Time) int64 {
	return periodOf(now) - (int64(r.WindowSeconds)-1)/periodSeconds*periodSeconds
}

// mergeHeat adds up the histories of all servers.
func mergeHeat(r *adminpb.HeatMapRequest, servers []*adminpb.ServerSample, now time.Time) *adminpb.HeatMapResponse {
	resp := &adminpb.HeatMapResponse{ColumnSeconds: periodSeconds}
	keys := map[string]bool{}
	var history []*adminpb.HeatPeriod
	for _, s := range servers {
		resp.Servers = append(resp.Servers, s.Server)
		for _, p := range s.Periods {
			c, n := p.Rates, len(p.Keys)
			if c == nil || len(c.Reads) != n || len(c.Writes) != n || len(c.WatchEvents) != n || len(c.Bytes) != n {
				continue
			}
			history = append(history, p)
			for _, key := range p.Keys {
				keys[string(key)] = true
			}
		}
	}
	resp.RowStarts = rowStarts(r.Prefix, slices.Sorted(maps.Keys(keys)), int(r.MaxRows))
	rows, first := len(resp.RowStarts), firstPeriod(r, now)
	for start := first; start <= now.Unix(); start += periodSeconds {
		resp.Columns = append(resp.Columns, &adminpb.HeatMapColumn{
			StartUnixSeconds: start, Reads: make([]float32, rows), Writes: make([]float32, rows),
			WatchEvents: make([]float32, rows), Bytes: make([]float32, rows), Calls: &adminpb.Calls{},
		})
	}
	for _, p := range history {
		from := p.Rates
		column := (from.StartUnixSeconds - first) / periodSeconds
		if column < 0 || column >= int64(len(resp.Columns)) {
			continue // that server's clock differs
		}
		to := resp.Columns[column]
		addCallStats(to.Calls, from.Calls, 1)
		for i, key := range p.Keys {
			row := max(sort.Search(rows, func(j int) bool { return bytes.Compare(resp.RowStarts[j], key) > 0 })-1, 0)
			to.Reads[row] += from.Reads[i]
			to.Writes[row] += from.Writes[i]
			to.WatchEvents[row] += from.WatchEvents[i]
			to.Bytes[row] += from.Bytes[i]
		}
	}
	for _, c := range resp.Columns {
		c.Calls = callSummary(c.Calls)
	}
	return resp
}

// rowStarts divides ascending keys into at most limit rows. It follows their structure and not
// their load, which would make all rows equally hot: shallow prefixes get a row first.
func rowStarts(prefix []byte, keys []string, limit int) (starts [][]byte) {
	if len(keys) == 0 {
		return nil
	}
	// gap is a possible start. Lower levels, then shorter common prefixes, are preferred.
	type gap struct {
		start         string
		level, common int
	}
	var gaps []gap
	for i, key := range keys[1:] {
		n := crbytes.CommonPrefix([]byte(keys[i]), []byte(key))
		g := gap{key, strings.Count(key[:n], "/"), n}
		if slash := strings.IndexByte(key[n:], '/'); slash >= 0 {
			g.start = key[:n+slash+1]
		}
		gaps = append(gaps, g)
	}
	rank := func(a, b gap) int { return cmp.Or(cmp.Compare(a.level, b.level), cmp.Compare(a.common, b.common)) }
	slices.SortStableFunc(gaps, rank)
	starts = [][]byte{prefix}
	for len(gaps) > 0 && len(starts) < limit {
		equal := sort.Search(len(gaps), func(i int) bool { return rank(gaps[0], gaps[i]) < 0 })
		take := min(equal, limit-len(starts))
		for i := range take {
			starts = append(starts, []byte(gaps[(2*i+1)*equal/(2*take)].start))
		}
		gaps = gaps[equal:]
	}
	slices.SortFunc(starts, bytes.Compare)
	return starts
}
