package placement

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/placement/meta"
)

// A member compares its state with its rows before one of verifiedEntries entries, while the state has
// at most verifiedItems ranges, leases, users and roles.
const verifiedEntries, verifiedItems = 8, 256

// verifyStored checks that a start would load the state that is in memory. A change that was not staged
// would otherwise show only if a member restarted, and then led, before the row was written again.
// The worker calls it before it applies an entry to b. Members choose different entries.
func (s *Service) verifyStored(b *pebble.Batch, index uint64) {
	s.mu.Lock()
	state := s.mu.state
	s.mu.Unlock()
	users, roles := state.Auth().Len()
	if (index+s.cfg.NodeID)%verifiedEntries != 0 || state.Len()+state.Leases()+users+roles > verifiedItems || changesState(b) {
		return
	}
	stored, err := meta.Load(s.rows)
	if err != nil { // Tests damage rows and fail reads. A start reports that.
		return
	}
	if difference := compareStates(state, stored); difference != "" {
		invariants.Failf("meta: before entry %d, %s", index, difference)
	}
}

// changesState reports whether a batch has rows of the meta state, which the engine lacks so far.
func changesState(b *pebble.Batch) bool {
	prefix := durable.GroupKey(durable.MetaGroupID, durable.KindState)
	for rows := b.Reader(); ; {
		_, key, _, ok, err := rows.Next()
		if !ok {
			return err != nil
		}
		if bytes.HasPrefix(key, prefix) {
			return true
		}
	}
}

// compareStates describes the first difference, or returns "".
func compareStates(inMemory, stored *meta.State) string {
	have, want := factsOf(inMemory), factsOf(stored)
	for i := range min(len(have), len(want)) { // Both end with the same fact.
		if !have[i].equal(want[i]) {
			return fmt.Sprintf("the memory has the %s %.500v, and the rows have the %s %.500v", have[i].name, have[i].shown(), want[i].name, want[i].shown())
		}
	}
	return ""
}

// fact is a part of the meta state. Its value is a message, or is comparable.
type fact struct {
	name   string
	value  any
	secret bool
}

func (f fact) equal(other fact) bool {
	if f.name != other.name {
		return false
	}
	m, isMessage := f.value.(proto.Message)
	if !isMessage {
		return f.value == other.value
	}
	o := other.value.(proto.Message)
	return proto.Equal(m, o) || proto.Size(m)+proto.Size(o) == 0
}

func (f fact) shown() any {
	if f.secret {
		return "(not shown)"
	}
	return f.value
}

// factsOf lists all that has a meaning in a state.
func factsOf(s *meta.State) (facts []fact) {
	add := func(name string, value any) { facts = append(facts, fact{name: name, value: value}) }
	for _, r := range slices.Concat(s.Ranges(), s.FormerRanges()) {
		add("range", r.Desc)
		add("active flag", r.Active)
		add("pinned start", r.StartPinned)
		add("intent", r.Intent)
		if !r.Active {
			add("mark", r.Mark)
		}
		for _, d := range r.Decided {
			add("decided entry", d)
		}
		for _, end := range r.Ends {
			add("former end", fmt.Sprintf("%q at epoch %d", end.End, end.Epoch))
		}
	}
	for _, id := range s.LeaseIDs() {
		l := *s.Lease(id)
		l.Pairs = slices.SortedFunc(slices.Values(l.Pairs), func(a, b meta.LeasePair) int { return cmp.Compare(a.RangeID, b.RangeID) })
		add("lease", fmt.Sprint(id, l))
	}
	for _, alarm := range s.Alarms() {
		add("alarm", alarm)
	}
	for _, floor := range s.FormerFloors {
		add("former floor", floor)
	}
	for _, tenant := range slices.Sorted(maps.Keys(s.Moves)) {
		add("moving tenant", tenant)
		facts = append(facts, fact{"move", s.Moves[tenant], true})
	}
	for _, proxy := range s.Proxies {
		add("proxy", proxy)
	}
	add("floors", fmt.Sprint(map[uint64]int64(s.Floors())))
	add("holds", s.Holds)
	add("recoveries", s.Recoveries)
	add("timeline", s.Timeline)
	add("dates", fmt.Sprint(s.Times))
	add("members", s.Members())
	add("fast ranges", s.FastRanges())
	add("policy", s.Policy())
	add("header", s.Header)
	return append(facts,
		fact{"backup state", s.Backup(), true}, fact{"follow state", s.Follow(), true},
		fact{"version", s.VersionRecord(), true}, fact{"auth state", s.Auth().Snapshot(), true})
}
