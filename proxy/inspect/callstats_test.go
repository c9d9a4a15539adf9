package inspect

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestPercentilesOfSeveralServersAgreeWithASort(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		var all []time.Duration
		sum := &adminpb.Calls{}
		for range 3 {
			var c callCounter
			typical := 100e3 * math.Exp2(12*rng.Float64())
			for range 1000 {
				took := time.Duration(typical * (1 + rng.ExpFloat64()))
				c.Count(true, took, codes.OK)
				all = append(all, took)
			}
			addCallStats(sum, c.Take(), 0.5)
		}
		slices.Sort(all)
		got := callSummary(sum)
		for rank, ms := range map[int]float32{1500: got.Reads.P50Ms, 2970: got.Reads.P99Ms} {
			if ratio := float64(ms) / (1000 * all[rank].Seconds()); ratio < 1/1.2 || ratio > 1.2 {
				t.Fatalf("%g ms at rank %d, want %v", ms, rank, all[rank])
			}
		}
		if got.Reads.PerSecond != 1500 || got.Writes != nil || got.Reads.Histogram != nil {
			t.Fatal(got)
		}
	}
}

func TestErrorsAndExtremeLatenciesAreCounted(t *testing.T) {
	var c callCounter
	c.Count(false, -time.Second, codes.Unavailable)
	c.Count(false, 100*time.Hour, codes.Code(99))
	c.Count(false, 0, codes.OK)
	peeked, taken := callSummary(c.Peek()).Writes, callSummary(c.Take()).Writes
	if peeked.PerSecond != 3 || len(taken.Errors) != 2 || taken.Errors["Unavailable"] != 1 || taken.Errors["Unknown"] != 1 || c.Peek().Writes != nil {
		t.Errorf("peeked %v, took %v, left %v", peeked, taken, c.Peek())
	}
}

func BenchmarkCount(b *testing.B) {
	var c callCounter
	for took := time.Duration(0); b.Loop(); took += 100 {
		c.Count(true, took, codes.OK)
	}
}
