package ui

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// drawnTexts records in window.texts what has been written on the map since it was last cleared.
const drawnTexts = `{
	const context = document.querySelector('#ranges canvas').getContext('2d');
	context.scale = (...args) => { window.texts = []; CanvasRenderingContext2D.prototype.scale.apply(context, args); };
	context.fillText = (...args) => { window.texts.push(args[0]); CanvasRenderingContext2D.prototype.fillText.apply(context, args); };
}`

// TestTheRangeMap begins with three ranges, and ends with more than the map has columns.
func TestTheRangeMap(t *testing.T) {
	cluster, ctx := startClusterWith(t, processes.Options{Members: 1}), t.Context()
	c, admin, browser := cluster.Client(t), adminOf(t, cluster), newPage(t)
	split := func(t *testing.T, key string) {
		must(t)(admin.SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}))
	}
	split(t, "/b")
	split(t, "/c")
	detail := func(text string) string { return shows("#ranges .detail", text) }
	job := func(name string, do func(t *testing.T, p page)) {
		t.Run(name, func(t *testing.T) {
			p := page{t, browser.ctx}
			p.open(cluster.Members[0])
			p.await(allLoaded)
			do(t, p)
			p.screenshot("map-" + name)
		})
	}

	job("ids", func(t *testing.T, p page) {
		p.run(drawnTexts)
		p.await(`['range', '1', '2', '3'].every((text) => window.texts.includes(text))`)
	})

	job("keyboard", func(t *testing.T, p page) {
		p.press(kb.Tab)
		for range 10 {
			if !p.holds(`document.activeElement.matches('#ranges canvas')`) {
				p.press(kb.Tab)
			}
		}
		for _, step := range []struct{ key, want string }{
			{kb.ArrowRight, "Range 1 · (start) to /b"}, {kb.ArrowRight, "Range 2 · /b to /c"}, {kb.End, "Range 3 · /c to (end)"},
			{kb.ArrowRight + kb.ArrowLeft, "Range 2 · /b to /c"}, {kb.Home, "Range 1 · (start) to /b"}, {kb.PageDown, "Range 3 · /c to (end)"},
		} {
			p.press(step.key)
			p.await(detail(step.want) + fmt.Sprintf(`&& document.activeElement.ariaValueText === %q`, step.want))
		}
		// The selection stays with its range.
		split(t, "/a")
		p.await(shows("#ranges-part", "4 ranges") + "&&" + detail("Range 3 · /c to (end)"))
		p.press(kb.Escape)
		p.await(detail("Select a column"))
	})

	job("resting-pointer", func(t *testing.T, p page) {
		p.run(`document.querySelector('#ranges canvas').scrollIntoView({block: 'center'})`)
		at, err := chromedp.Run(p.ctx, chromedp.Evaluate[[]float64](`((r) => [r.right - 20, r.top + 25])(document.querySelector('#ranges canvas').getBoundingClientRect())`))
		must(t)(nil, err)
		p.do(chromedp.MouseEvent(input.DispatchMouseEventTypeMouseMoved, at[0], at[1]))
		p.await(detail("Range 3 · /c to (end)") + "&&" + detail(" 0 B"))
		must(t)(c.Put(ctx, "/c/key", strings.Repeat("x", 1<<20)))
		p.await(detail("Range 3 · /c to (end)") + "&&" + detail("1.0 MiB"))
	})

	job("zoom", func(t *testing.T, p page) {
		for i := range 100 {
			split(t, fmt.Sprintf("/d/%02d", i))
		}
		// This window has 39 columns, of which 3 fit with their figures.
		p.do(chromedp.EmulateViewport(400, 800))
		p.await(shows("#ranges-part", "104 ranges in key order, up to 3 to a column"))
		p.run(`document.querySelector('#ranges canvas').focus()`)
		p.press(kb.End)
		p.await(detail("3 ranges from range 102 · /d/97 to (end)"))
		p.press(kb.Enter)
		p.await(shows("#ranges-part", "102 to 104 of 104") + "&&" + detail("Range 102 · /d/97 to /d/98"))
		p.press(kb.ArrowLeft)
		p.await(shows("#ranges-part", "99 to 101 of 104") + "&&" + detail("Range 101 · /d/96 to /d/97"))
		p.press(kb.Escape)
		p.await(shows("#ranges-part", "up to 3 to a column") + "&&" + detail("to /d/97"))
		p.do(chromedp.Click(chromedp.CSS("#zoom-in")))
		p.await(shows("#ranges-part", "of 104") + "&&" + detail("Range 101 ·"))
	})
}
