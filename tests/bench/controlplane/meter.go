package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// period is what a plane has used during a time. The store's figures are sums over its members.
type period struct {
	Seconds             float64 `json:"seconds"`
	StoreCPUSeconds     float64 `json:"storeCPUSeconds"`
	APIServerCPUSeconds float64 `json:"apiserverCPUSeconds"`
	WrittenBytes        int64   `json:"writtenBytes"`
	// AnonymousBytes is the store's memory without mapped files, at the end.
	AnonymousBytes int64 `json:"anonymousBytes"`
	// These are kube-apiserver's calls of the store. Writes include those whose comparison failed.
	Writes float64 `json:"writes"`
	Gets   float64 `json:"gets"`
	Lists  float64 `json:"lists"`
}

func (p period) String() string {
	return fmt.Sprintf("%.1f s, %.0f writes, %.0f gets, %.0f lists; CPU: store %.2f s, kube-apiserver %.2f s",
		p.Seconds, p.Writes, p.Gets, p.Lists, p.StoreCPUSeconds, p.APIServerCPUSeconds)
}

// measure returns what a plane uses while work runs. Of a member that restarts, it counts only the last process.
func measure(ctx context.Context, p *plane, work func() error) (period, error) {
	// Reading the calls costs kube-apiserver CPU, so it comes first and last.
	callsBefore, err := readCalls(ctx, p.api)
	if err != nil {
		return period{}, err
	}
	before, err := readUsage(p)
	if err != nil {
		return period{}, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return period{}, err
	}
	used := period{Seconds: time.Since(began).Seconds()}
	after, err := readUsage(p)
	if err != nil {
		return period{}, err
	}
	for pid, u := range after {
		cpu := (u.CPU - before[pid].CPU).Seconds()
		if pid == p.apiserverPid {
			used.APIServerCPUSeconds = cpu
			continue
		}
		used.StoreCPUSeconds += cpu
		used.WrittenBytes += u.WrittenBytes - before[pid].WrittenBytes
		used.AnonymousBytes += u.AnonymousBytes
	}
	callsAfter, err := readCalls(ctx, p.api)
	used.Writes = callsAfter.writes - callsBefore.writes
	used.Gets = callsAfter.gets - callsBefore.gets
	used.Lists = callsAfter.lists - callsBefore.lists
	return used, err
}

// readUsage returns what the members and kube-apiserver have used, by process ID.
func readUsage(p *plane) (_ map[int]processes.Usage, err error) {
	pids := []int{p.apiserverPid}
	for _, m := range p.store.Members {
		pids = append(pids, m.Pid())
	}
	usage := map[int]processes.Usage{}
	for _, pid := range pids {
		if usage[pid], err = processes.UsageOf(pid); err != nil {
			return nil, err
		}
	}
	return usage, p.store.Ended()
}

// calls counts kube-apiserver's calls of the store.
type calls struct{ writes, gets, lists float64 }

func readCalls(ctx context.Context, api *apiClient) (calls, error) {
	metrics, err := api.call(ctx, http.MethodGet, "/metrics", "", nil)
	if err != nil {
		return calls{}, err
	}
	return parseCalls(string(metrics))
}

func parseCalls(metrics string) (calls, error) {
	var c calls
	for line := range strings.Lines(metrics) {
		if !strings.HasPrefix(line, "etcd_requests_total{") {
			continue
		}
		words := strings.Fields(line)
		n, err := strconv.ParseFloat(words[len(words)-1], 64)
		if err != nil {
			return calls{}, fmt.Errorf("kube-apiserver's metrics: %w", err)
		}
		_, operation, _ := strings.Cut(line, `operation="`)
		operation, _, _ = strings.Cut(operation, `"`)
		switch operation {
		case "create", "update", "delete":
			c.writes += n
		case "get":
			c.gets += n
		default:
			c.lists += n
		}
	}
	if c.writes == 0 {
		return calls{}, errors.New("kube-apiserver's metrics count no writes in etcd_requests_total")
	}
	return c, nil
}
