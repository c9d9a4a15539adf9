package ui

import (
	"flag"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

var benchRanges = flag.Int("ranges", 10_000, "number of ranges in BenchmarkPageLoad")

// BenchmarkPageLoad measures the time from navigation until every panel has drawn its data, on
// three nodes with one key in each range. Nothing is cached between loads. They follow the splits
// at once, while thousands of ranges are still active.
func BenchmarkPageLoad(b *testing.B) {
	cluster := startCluster(b)
	// A user's browser is running already, and has shown some other page.
	p := newPage(b)
	p.do(chromedp.Navigate(cluster.Members[0].ClientURL() + "/version"))
	c, admin := cluster.Client(b, cluster.Members[0]), adminOf(b, cluster)
	// Each pass halves all ranges, so that its splits do not wait for each other.
	slots := make(chan struct{}, 16)
	for step := 1 << bits.Len(uint(*benchRanges)); step > 0 && !b.Failed(); step /= 2 {
		var splits sync.WaitGroup
		for i := step; i < *benchRanges; i += 2 * step {
			slots <- struct{}{}
			splits.Go(func() {
				defer func() { <-slots }()
				key := fmt.Sprintf("/tenant-%02d/%06d", i*20 / *benchRanges, i)
				_, err := c.Put(b.Context(), key, "value")
				if err == nil {
					_, err = admin.SplitRange(b.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
				}
				if err != nil {
					b.Errorf("range at %s: %v", key, err)
				}
			})
		}
		splits.Wait()
	}
	if b.Failed() {
		return
	}
	var loads []time.Duration
	for b.Loop() {
		b.StopTimer()
		p.do(chromedp.Navigate("about:blank"))
		b.StartTimer()
		start := time.Now()
		p.open(cluster.Members[0])
		p.await(allLoaded)
		loads = append(loads, time.Since(start).Round(time.Millisecond))
	}
	b.ReportMetric(b.Elapsed().Seconds()*1000/float64(b.N), "ms/load")
	b.ReportMetric(slices.Max(loads).Seconds()*1000, "slowest-ms")
	b.Log("loads:", loads)
	calls, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](`performance.getEntriesByType('resource').filter((e) => e.initiatorType === 'fetch')
		.map((e) => e.name.split('/').pop() + ' ' + Math.round(e.startTime) + '-' + Math.round(e.responseEnd)).join(', ')`))
	must(b)(nil, err)
	b.Log("calls of the last load, in ms since navigation:", calls)
	p.await(fmt.Sprintf(`document.querySelector('#range-count strong').innerText.replaceAll(',', '') === '%d'`, *benchRanges))
	p.screenshot("many-ranges")
}
