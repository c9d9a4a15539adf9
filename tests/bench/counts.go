package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// counts is work that the members have done, by name. It varies far less between runs than time does.
type counts map[string]float64

// These tables map the names in a member's metrics and /proc files to counts. etcd has only the first three metrics.
var (
	countedMetrics = map[string]string{
		"go_memstats_mallocs_total":             "allocations",
		"go_memstats_alloc_bytes_total":         "allocated B",
		"etcd_server_proposals_committed_total": "main log entries",
		"hawser_peer_sent_raft_messages_total":  "Raft messages",
		"hawser_store_rounds_total":             "rounds",
		"hawser_store_syncs_total":              "syncs",
	}
	countedIO     = map[string]string{"syscr": "I/O system calls", "syscw": "I/O system calls"}
	countedStatus = map[string]string{"voluntary_ctxt_switches": "wake-ups"}
)

// add adds up the lines of text that begin with one of the names. Their last word is the value.
func (c counts) add(text string, names map[string]string) error {
	for line := range strings.Lines(text) {
		name, ok := names[line[:max(0, strings.IndexAny(line, " {:"))]]
		if !ok {
			continue
		}
		words := strings.Fields(line)
		value, err := strconv.ParseFloat(words[len(words)-1], 64)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		c[name] += value
	}
	return nil
}

// addFiles is add for the files that match a pattern.
func (c counts) addFiles(pattern string, names map[string]string) error {
	files, err := filepath.Glob(pattern)
	for i := 0; err == nil && i < len(files); i++ {
		if text, gone := os.ReadFile(files[i]); gone == nil { // a thread may end meanwhile
			err = c.add(string(text), names)
		}
	}
	return err
}

// per returns the growth since before, divided by n.
func (c counts) per(before counts, n float64) counts {
	each := counts{}
	for name, value := range c {
		each[name] = (value - before[name]) / n
	}
	return each
}

// reading is what a server has used since its start.
type reading struct {
	usages harness.Usages
	counts counts
}

// read takes a reading. All members must be running.
func (s *server) read() (r reading, err error) {
	if r.usages, err = s.Usages(); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r.counts = counts{}
	for _, m := range s.Processes() {
		status, metrics, err := m.Get(ctx, "/metrics")
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("metrics: status %d", status)
		}
		if err := errors.Join(err, r.counts.add(metrics, countedMetrics),
			r.counts.addFiles(fmt.Sprintf("/proc/%d/io", m.Pid()), countedIO),
			r.counts.addFiles(fmt.Sprintf("/proc/%d/task/*/status", m.Pid()), countedStatus)); err != nil {
			return r, fmt.Errorf("counting the work of %s: %w", m.Name, err)
		}
	}
	return r, nil
}
