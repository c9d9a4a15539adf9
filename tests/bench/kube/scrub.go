package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// scrubTargets are Hawser without a scrub, and with the default one. Its first pass begins after a
// minute, within the default warm-up, and takes longer than the measurement.
func scrubTargets(members int) []target {
	return []target{
		{name: "no scrub", system: "hawser", members: members, flags: "--scrub-interval=0"},
		{name: "scrub", system: "hawser", members: members},
	}
}

// scrubCost is what the scrub of one member has used and covered.
type scrubCost struct {
	CoreShare   float64 `json:"coreShare"`
	BytesPerDay float64 `json:"bytesPerDay"`
}

// meterScrub returns a function that gives the cost since this call.
func meterScrub(ctx context.Context, m *processes.Member) func() (scrubCost, error) {
	began := time.Now()
	busyBefore, bytesBefore, errBefore := scrubCounters(ctx, m)
	return func() (scrubCost, error) {
		busy, bytes, err := scrubCounters(ctx, m)
		took := time.Since(began)
		return scrubCost{(busy - busyBefore) / took.Seconds(), (bytes - bytesBefore) * 24 / took.Hours()}, errors.Join(errBefore, err)
	}
}

func scrubCounters(ctx context.Context, m *processes.Member) (busy, bytes float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.Client+"/metrics", nil)
	if err != nil {
		return 0, 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, 0, err
	}
	text, err := io.ReadAll(resp.Body)
	scan := func(name string, value *float64) error {
		_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
		if _, err := fmt.Sscan(rest, value); err != nil {
			return fmt.Errorf("metric %s: %w", name, err)
		}
		return nil
	}
	err = errors.Join(err, resp.Body.Close(), scan("hawser_scrub_busy_seconds_total", &busy), scan("hawser_scrub_bytes_total", &bytes))
	return busy, bytes, err
}
