package survival

import (
	"strings"
	"testing"
)

func TestSurvival(t *testing.T) {
	for letters, want := range map[string]Failures{
		"abc": {1, 1}, "aab": {1, 0}, "ab-": {1, 0}, "---": {1, 0}, "a": {0, 0}, "ab": {0, 0},
		"aabbc": {2, 1}, "abcde": {2, 2}, "abcd-": {2, 1}, "aaabc": {2, 0}, "abcd": {1, 1},
	} {
		zones := strings.Split(letters, "")
		for i := range zones {
			zones[i] = strings.Trim(zones[i], "-")
		}
		if got := Of(zones, len(zones)); got != want {
			t.Errorf("%s survives %+v, want %+v", letters, got, want)
		}
	}
}
