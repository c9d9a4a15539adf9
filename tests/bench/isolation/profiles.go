package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// profiler saves what explains a result, in the background. A failure is printed and does not end the run.
type profiler struct {
	ctx     context.Context
	prefix  string
	members []*processes.Member
	fetches sync.WaitGroup
}

// startProfiles profiles the CPU for up to 30 s. Without -profiles, the profiler does nothing.
func startProfiles(ctx context.Context, o *options, members []*processes.Member, r *result) *profiler {
	if o.profiles == "" {
		return &profiler{}
	}
	p := &profiler{ctx: ctx, prefix: filepath.Join(o.profiles, r.Work+"-"+r.Target+"-"), members: members}
	p.fetch(fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", min(30, max(1, o.Duration.Seconds()))), "cpu.pprof")
	return p
}

// snapshot saves the heap profile and the metrics, named after the time since the start.
func (p *profiler) snapshot(at time.Duration) {
	p.fetch("/debug/pprof/heap", fmt.Sprintf("%v-heap.pprof", at))
	p.fetch("/metrics", fmt.Sprintf("%v-metrics.txt", at))
}

// finish waits for the downloads, and saves the logs.
func (p *profiler) finish() {
	p.fetches.Wait()
	for _, m := range p.members {
		p.save(m, "log.txt", []byte(m.Log(8<<20)), nil)
	}
}

func (p *profiler) fetch(path, name string) {
	for _, m := range p.members {
		p.fetches.Go(func() {
			body, err := download(p.ctx, m.ClientURL()+path)
			p.save(m, name, body, err)
		})
	}
}

func (p *profiler) save(m *processes.Member, name string, content []byte, err error) {
	name = p.prefix + m.Name + "-" + name
	if err == nil {
		err = errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, content, 0o644))
	}
	if err != nil {
		say("  %s: %v", name, err)
	}
}

func download(ctx context.Context, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	return io.ReadAll(response.Body)
}
