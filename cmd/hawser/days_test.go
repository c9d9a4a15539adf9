package main

import (
	"testing"
	"time"
)

func TestLongDurationTakesDays(t *testing.T) {
	for text, want := range map[string]time.Duration{"7d": 168 * time.Hour, "90m": 90 * time.Minute, "1.5d": 0, "-1d": 0, "999999d": 0} {
		var got longDuration
		if err := got.Set(text); time.Duration(got) != want || (err != nil) != (want == 0) {
			t.Errorf("%s is %v, %v", text, &got, err)
		}
	}
}
