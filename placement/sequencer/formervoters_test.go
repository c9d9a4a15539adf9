package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/census"
)

func TestRemovalsRecordHowManyVotersThereWere(t *testing.T) {
	for name, tc := range map[string]struct {
		founders int
		change   func(*elasticModel)
		want     int
	}{
		"three lose one":           {3, func(m *elasticModel) { m.lose(3) }, 3},
		"five lose two":            {5, func(m *elasticModel) { m.lose(5); m.lose(4) }, 5},
		"five shrink to four":      {5, func(m *elasticModel) { m.remove(5) }, 5},
		"five shrink to three":     {5, func(m *elasticModel) { m.remove(5); m.remove(4) }, 3},
		"one grows and shrinks":    {1, func(m *elasticModel) { m.grow(2); m.grow(3); m.remove(3); m.remove(2) }, 3},
		"one has had a learner":    {1, func(m *elasticModel) { m.addLearner(2); m.remove(2) }, 1},
		"a replacement of a voter": {3, func(m *elasticModel) { m.lose(3); m.grow(4) }, 3},
	} {
		m := newElasticModel(t, 1, tc.founders, 5, 1)
		tc.change(m)
		if got := census.PeakVoters(m.state.Members()); got != tc.want {
			t.Errorf("%s: %d voters, want %d", name, got, tc.want)
		}
	}
}

// lose removes a member that is down.
func (m *elasticModel) lose(node uint64) {
	m.down[node] = true
	m.tick()
	m.remove(node)
}
