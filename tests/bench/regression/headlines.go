package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
)

// benchmark is a run of a program of tests/bench, and the figures of one of its works.
type benchmark struct {
	name, program, args string
	// outputFlag names the program's file of results.
	outputFlag string
	work       string
	rounds     int
	figures    []figure
}

type figure struct {
	label  string
	better direction
	value  func(result) float64
}

type direction int

const (
	lower direction = iota
	higher
)

// result has the fields that the figures need, of all programs.
type result struct {
	Work                                    string
	Operations, Seconds, Rate               float64
	ServerMicros, P99Millis, RestartSeconds float64
	Fixed                                   struct{ WriteP50Millis, WriteP99Millis, DiskBytes, AnonymousBytes float64 }
}

func rate(r result) float64 { return r.Operations / r.Seconds }
func cpu(r result) float64  { return r.ServerMicros }

var headlines = []benchmark{
	{
		name: "updates", program: "bench", outputFlag: "-json", work: "obj-update", rounds: 3,
		args: "-works objects -targets hawser-1 -members 3 -conns 12 -store-mb 40 -object-time 3s -rounds 1",
		figures: []figure{
			{"Guarded updates of 4 KB, per second", higher, rate},
			{"Guarded updates of 4 KB: CPU, µs", lower, cpu},
		},
	},
	{
		name: "puts", program: "bench", outputFlag: "-json", work: "random256", rounds: 3,
		args: "-works random -targets hawser-64 -members 3 -conns 12 -keys 5000 -random-clients 256 -turns 4 -settle 1s",
		figures: []figure{
			{"Small puts of 256 clients on 64 ranges: CPU, µs", lower, cpu},
		},
	},
	{
		name: "transactions", program: "bench", outputFlag: "-json", work: "txn2", rounds: 3,
		args: "-works txn2 -targets hawser-8 -members 3 -conns 18 -keys 20000 -ops 20000 -rounds 1",
		figures: []figure{
			{"Transactions over two ranges, per second", higher, rate},
			{"Transactions over two ranges: CPU, µs", lower, cpu},
		},
	},
	{
		name: "isolation", program: "isolation", outputFlag: "-json", work: "bulk", rounds: 3,
		args: "-targets hawser -scenarios bulk -duration 5s",
		figures: []figure{
			{"A quiet client's p99 beside bulk writers, ms", lower, func(r result) float64 { return r.P99Millis }},
		},
	},
	{
		name: "kubernetes", program: "kube", outputFlag: "-json", work: "kube", rounds: 3,
		args: "-targets hawser -size 50MB -common 500 -compact-every 3s -duration 9s -settle 2s -search=false",
		figures: []figure{
			{"Kubernetes: median write, ms", lower, func(r result) float64 { return r.Fixed.WriteP50Millis }},
			{"Kubernetes: p99 of writes, ms", lower, func(r result) float64 { return r.Fixed.WriteP99Millis }},
			{"Kubernetes: CPU per write, µs", lower, cpu},
			{"Kubernetes: disk space, MB", lower, func(r result) float64 { return r.Fixed.DiskBytes / 1e6 }},
			{"Kubernetes: memory without mapped files, MiB", lower, func(r result) float64 { return r.Fixed.AnonymousBytes / (1 << 20) }},
			{"Kubernetes: restart of a member, ms", lower, func(r result) float64 { return r.RestartSeconds * 1000 }},
		},
	},
	{
		// Ranges need a minute to spread, and the capped links bound the rate, so this has one round.
		name: "scaleout", program: "scaleout", outputFlag: "-results", work: "puts", rounds: 1,
		args: "-run puts/6 -duration 90s -window 20s -plot bin/bench/regression.svg",
		figures: []figure{
			{"Puts on six members with capped links, per second", higher, func(r result) float64 { return r.Rate }},
		},
	},
}

// values takes the figures from a program's output, which is a list of results or an object that has one.
func (b benchmark) values(output []byte) ([]float64, error) {
	var parsed struct{ Results []result }
	var into any = &parsed
	if bytes.HasPrefix(output, []byte("[")) {
		into = &parsed.Results
	}
	if err := json.Unmarshal(output, into); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(parsed.Results, func(r result) bool { return r.Work == b.work })
	if i < 0 {
		return nil, fmt.Errorf("the output lacks the work %s", b.work)
	}
	var values []float64
	for _, f := range b.figures {
		value := f.value(parsed.Results[i])
		if value <= 0 || math.IsNaN(value) || math.IsInf(value, 0) {
			return nil, fmt.Errorf("the output lacks the figure %q", f.label)
		}
		values = append(values, value)
	}
	return values, nil
}
