package ui

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// recordSizes shortens the page's pause between refreshes, and keeps every size of the data that it shows.
const recordSizes = `{
	window.sizes = new Set();
	const record = () => document.querySelectorAll('#data strong, #nodes td:nth-child(12)').forEach((e) => window.sizes.add(e.textContent));
	new MutationObserver(record).observe(document.querySelector('main'), { subtree: true, childList: true, characterData: true });
	const wait = setTimeout;
	window.setTimeout = (call, ms) => wait(call, ms === 2000 ? 100 : ms);
}`

func TestTheSizeIsRightOrUnknownDuringAFailover(t *testing.T) {
	cluster, ctx := startCluster(t), t.Context()
	c := cluster.Client(t)
	must(t)(c.Put(ctx, "key", strings.Repeat("x", 1<<20)))
	status, err := c.Status(ctx, cluster.Members[0].ClientURL())
	must(t)(nil, err)
	members, err := c.MemberList(ctx)
	must(t)(nil, err)
	var sequencer int
	for _, m := range members.Members {
		if m.ID == status.Leader {
			sequencer = int(m.Name[1] - '1')
		}
	}
	p := newPage(t)
	p.open(cluster.Members[(sequencer+1)%3])
	p.await(shows("#data", "1.0 MiB"))
	p.run(recordSizes)
	p.reloadPanels()
	cluster.Members[sequencer].Kill()
	p.await(shows("#nodes tr.down", cluster.Members[sequencer].Name) + "&&" + shows("#nodes tr:not(.down)", "sequencer") + "&&" + shows("#data", "1.0 MiB"))
	sizes, err := chromedp.Run(p.ctx, chromedp.Evaluate[[]string](`[...window.sizes]`))
	must(t)(nil, err)
	t.Logf("the page has shown the sizes %q", sizes)
	for _, size := range sizes {
		if size != "1.0 MiB" && size != "Unknown" && size != "–" {
			t.Errorf("%q is wrong", size)
		}
	}
}
