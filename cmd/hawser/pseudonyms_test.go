package main

import "testing"

func TestPseudonymsReplaceKeysAndNamesInText(t *testing.T) {
	for text, want := range map[string]string{
		`Range 2 was split off at "/a/b\"c"..."/a" (200 bytes).`: `Range 2 was split off at "/x1/x2"..."/x1" (200 bytes).`,
		`The quota of "/cut/sho...`:                              `The quota of "x1/x2/x3"`,
		`A move into tenant team.a began.`:                       `A move into tenant x1 began.`,
		`Tenant a holds 1 MiB; run hawser tenant compact a.`:     `Tenant x1 holds 1 MiB; run hawser tenant compact x1.`,
		`node 339bfacffbb10c5f: corrupt version key 6b2f61`:      `node 339bfacffbb10c5f: corrupt version x1`,
	} {
		if got := (pseudonyms{}).text(text); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}
