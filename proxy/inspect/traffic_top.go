package inspect

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// MaxTopEntries is the length of the lists that one server contributes.
const MaxTopEntries = 1000

// subject is a prefix, a key or a client.
type subject struct {
	key, address, user string
	truncated, isRange bool
}

// rates are per second.
type rates struct {
	operations, bytes [kinds]float64
	work, scanned     float64
}

// ratesOf decodes another server's figures.
func ratesOf(t *adminpb.Traffic) rates {
	return rates{
		operations: [kinds]float64{float64(t.GetReads()), float64(t.GetWrites()), float64(t.GetWatchEvents()), float64(t.GetLeaseCalls())},
		bytes:      [kinds]float64{float64(t.GetReadBytes()), float64(t.GetWriteBytes()), float64(t.GetWatchBytes())},
		work:       float64(t.GetWork()),
		scanned:    float64(t.GetScannedKeys()),
	}
}

func (r *rates) add(o rates) {
	for kind := range kinds {
		r.operations[kind] += o.operations[kind]
		r.bytes[kind] += o.bytes[kind]
	}
	r.work += o.work
	r.scanned += o.scanned
}

func (r *rates) traffic() *adminpb.Traffic {
	return &adminpb.Traffic{
		Reads: float32(r.operations[Read]), Writes: float32(r.operations[Write]), WatchEvents: float32(r.operations[Watch]),
		ReadBytes: float32(r.bytes[Read]), WriteBytes: float32(r.bytes[Write]), WatchBytes: float32(r.bytes[Watch]),
		Work: float32(r.work), ScannedKeys: float32(r.scanned), LeaseCalls: float32(r.operations[Lease]),
	}
}

func (r *rates) score(order adminpb.TopRequest_Order) float64 {
	switch order {
	case adminpb.TopRequest_ORDER_READS:
		return r.operations[Read]
	case adminpb.TopRequest_ORDER_WRITES:
		return r.operations[Write]
	case adminpb.TopRequest_ORDER_WATCH:
		return r.operations[Watch]
	case adminpb.TopRequest_ORDER_WORK:
		return r.work
	case adminpb.TopRequest_ORDER_BYTES:
		return r.bytes[Read] + r.bytes[Write] + r.bytes[Watch]
	}
	return r.operations[Read] + r.operations[Write] + r.operations[Watch]
}

// tally sums rates by subject.
type tally map[subject]*rates

func (t tally) add(s subject, r rates) {
	if t[s] == nil {
		t[s] = &rates{}
	}
	t[s].add(r)
}

func (t tally) addEntries(entries []*adminpb.TopEntry) {
	for _, e := range entries {
		t.add(subject{string(e.Key), e.Address, e.User, e.Truncated, e.IsRange}, ratesOf(e.Traffic))
	}
}

// busiest lists up to limit subjects. With all, it includes those that have no traffic of the
// kind that orders them: on another server they may.
func (t tally) busiest(order adminpb.TopRequest_Order, limit int, all bool) (entries []*adminpb.TopEntry) {
	subjects := slices.SortedFunc(maps.Keys(t), func(a, b subject) int {
		if c := cmp.Compare(t[b].score(order), t[a].score(order)); c != 0 {
			return c
		}
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.address, b.address), cmp.Compare(a.user, b.user))
	})
	for _, s := range subjects[:min(len(subjects), limit)] {
		if all || t[s].score(order) > 0 {
			entries = append(entries, &adminpb.TopEntry{
				Key: []byte(s.key), Truncated: s.truncated, IsRange: s.isRange, Address: s.address, User: s.user, Traffic: t[s].traffic(),
			})
		}
	}
	return entries
}

// Top summarizes this server's recent samples for mergeTop.
func (s *Sampler) Top(r *adminpb.TopRequest, now time.Time) *adminpb.TopResponse {
	ticks, _ := s.snapshot()
	ticks = ticks[max(len(ticks)-1-int(min(r.WindowSeconds, MaxWindowSeconds)), 0):]
	var total rates
	prefixes, keys, clients := tally{}, tally{}, tally{}
	filter, failed := string(r.Prefix), failures{}
	eachSample(ticks, now, func(kind Kind, x *sample, rate float64) {
		key := x.key()
		address, user := x.client()
		if port := strings.LastIndexAny(address, ":]"); !r.ByConnection && port > 0 && address[port] == ':' {
			address = address[:port]
		}
		if kind == Failure {
			method, reason, _ := strings.Cut(key, "\x00")
			failed[failure{address, user, method, reason}] += float32(rate)
			return
		}
		if !strings.HasPrefix(key, filter) {
			return
		}
		one := rates{work: rate * float64(x.work), scanned: rate * float64(x.scanned)}
		one.operations[kind] = rate * float64(x.operations)
		one.bytes[kind] = rate * float64(x.bytes)
		total.add(one)
		if kind != Lease {
			prefixes.add(subject{key: PrefixAt(r.Prefix, []byte(key), r.Depth)}, one)
			keys.add(subject{key: key, truncated: x.truncated, isRange: x.isRange}, one)
		}
		clients.add(subject{address: address, user: user}, one)
	})
	return &adminpb.TopResponse{
		Total: total.traffic(), Calls: callRates(ticks, now), Prefixes: prefixes.busiest(r.Order, MaxTopEntries, true),
		Keys: keys.busiest(r.Order, MaxTopEntries, true), Clients: clients.busiest(r.Order, MaxTopEntries, true), Failures: failed.mostFrequent(MaxTopEntries),
	}
}

// PrefixAt returns the prefix of key that lies depth levels below prefix, or as deep as it has any.
func PrefixAt(prefix, key []byte, depth uint32) string {
	for range depth {
		child, isKey := adminpb.Child(prefix, key)
		if isKey {
			break
		}
		prefix = child
	}
	return string(prefix)
}

// mergeTop adds up the summaries of all servers.
func mergeTop(r *adminpb.TopRequest, servers []*adminpb.ServerSample) *adminpb.TopResponse {
	var total rates
	prefixes, keys, clients := tally{}, tally{}, tally{}
	resp := &adminpb.TopResponse{}
	calls, failed := &adminpb.Calls{}, failures{}
	for _, s := range servers {
		server := s.Server
		if own := s.Top.GetCalls(); own != nil && server != nil {
			addCallStats(calls, own, 1)
			server = proto.CloneOf(server)
			server.Calls = callSummary(own)
		}
		resp.Servers = append(resp.Servers, server)
		total.add(ratesOf(s.Top.GetTotal()))
		prefixes.addEntries(s.Top.GetPrefixes())
		keys.addEntries(s.Top.GetKeys())
		clients.addEntries(s.Top.GetClients())
		for _, f := range s.Top.GetFailures() {
			failed[failure{f.Address, f.User, f.Method, f.Reason}] += f.PerSecond
		}
	}
	resp.Calls = callSummary(calls)
	limit := int(r.Limit)
	resp.Total, resp.Prefixes = total.traffic(), prefixes.busiest(r.Order, limit, false)
	resp.Keys, resp.Clients = keys.busiest(r.Order, limit, false), clients.busiest(r.Order, limit, false)
	resp.Failures = failed.mostFrequent(limit)
	return resp
}
