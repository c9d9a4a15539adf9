package archive

import (
	"slices"
	"testing"
)

func TestPruningBelievesNoJumpOfTheClock(t *testing.T) {
	const retention = 100
	for name, c := range map[string]struct {
		backups []dated
		now     int64
		removed int
	}{
		"a backup after the jump":     {[]dated{{{2, 1}}, {{3, 2}}, {{4, 3}}, {{5, 500}}}, 500, 0},
		"an increment after the jump": {[]dated{{{2, 1}}, {{3, 2}}, {{4, 3}, {5, 4}, {6, 500}}}, 500, 0},
		"no file after the jump":      {[]dated{{{2, 1}}, {{3, 2}}, {{4, 3}}}, 500, 0},
		"two jumps":                   {[]dated{{{2, 1}}, {{3, 2}}, {{4, 3}}, {{5, 500}}, {{6, 1000}}}, 1000, 0},
		"a jump below the retention":  {[]dated{{{2, 1}}, {{3, 11}}, {{4, 21}}, {{5, 31}}, {{6, 125}}}, 125, 0},
		"a corrected jump":            {[]dated{{{2, 1}}, {{3, 2}}, {{4, 500}}, {{5, 4}}}, 5, 0},
		"regular backups":             {[]dated{{{2, 1}}, {{3, 51}}, {{4, 101}}, {{5, 151}}, {{6, 201}}}, 201, 2},
		"backups rarer than retained": {[]dated{{{2, 1}}, {{3, 301}}, {{4, 601}}}, 701, 2},
		"regular backups, and a jump": {[]dated{{{2, 1}}, {{3, 31}}, {{4, 61}}, {{5, 91}}, {{6, 900}}}, 900, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var backups []saved
			for _, files := range c.backups {
				backups = append(backups, saved{continues: true, files: files})
			}
			bucket, ids := fillBucket(t, backups)
			removed, err := lock(t, bucket).Prune(timeOf(c.now-retention), timeOf(c.now), "")
			if err != nil || !slices.Equal(removed, ids[:c.removed]) {
				t.Errorf("removed %q of %q, want %d (%v)", removed, ids, c.removed, err)
			}
		})
	}
}
