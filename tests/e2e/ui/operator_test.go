package ui

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// positions is a function that returns where on the screen each of some strings begins, in the first element that has them all.
const positions = `((selector, ...parts) => {
	const element = [...document.querySelectorAll(selector)].find((e) => parts.every((p) => e.textContent.includes(p)));
	return parts.map((part) => {
		const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT), range = new Range();
		while (!walker.nextNode().data.includes(part));
		range.setStart(walker.currentNode, walker.currentNode.data.indexOf(part));
		range.setEnd(walker.currentNode, range.startOffset + 1);
		return range.getBoundingClientRect().left;
	});
})`

// leftToRight is the condition that strings stand on the screen in this order.
func leftToRight(selector string, parts ...string) string {
	return fmt.Sprintf(`%s(%q, '%s').every((x, i, all) => i === 0 || x > all[i - 1])`, positions, selector, strings.Join(parts, "', '"))
}

// openPrefix goes to one of the prefixes that Usage lists first.
func (p page) openPrefix(prefix string) {
	p.tb.Helper()
	button := fmt.Sprintf(`#usage td button[data-prefix=%q]`, base64.StdEncoding.EncodeToString([]byte(prefix)))
	p.reloadPanels()
	// The button is found and clicked in one step, because a redraw may replace it.
	p.await(fmt.Sprintf(`((b) => b !== null && (b.focus(), b.click(), true))(document.querySelector(%q))`, button))
	p.await(shows("#usage nav", prefix))
}

// reloadPanels saves the wait for the next refresh, as a return to the tab does.
func (p page) reloadPanels() {
	p.tb.Helper()
	p.run(`void document.dispatchEvent(new Event('visibilitychange'))`)
}

// TestAnOperatorsJobs shares one cluster and one browser, which take long to start. Each job works without the others.
func TestAnOperatorsJobs(t *testing.T) {
	cluster := startCluster(t, "--bcrypt-cost=4", "--accept-proxies")
	browser, ctx := newPage(t), t.Context()
	c := cluster.Client(t, cluster.Members[0])
	for from := 0; from < 300; from += 100 {
		var puts []clientv3.Op
		for i := from; i < from+100; i++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/many/child-%03d/key", i), ""))
		}
		must(t)(c.Txn(ctx).Then(puts...).Commit())
	}
	must(t)(c.Put(ctx, "/many/zoo/key", strings.Repeat("x", 1<<20)))
	must(t)(c.Put(ctx, "/small/key", ""))
	job := func(name string, do func(t *testing.T, p page)) {
		t.Run(name, func(t *testing.T) {
			p := page{t, browser.ctx}
			p.open(cluster.Members[0])
			p.await(allLoaded)
			do(t, p)
			p.screenshot(name)
		})
	}
	const many = `#usage td button[data-prefix="L21hbnkv"]`

	job("largest-and-every-child", func(t *testing.T, p page) {
		p.do(chromedp.Click(chromedp.CSS(many)))
		p.await(shows("#usage tbody tr:first-child", "/many/zoo/") + "&& !" + shows("#usage td", "child-100"))
		p.do(chromedp.Click(chromedp.CSS("#usage-next")))
		p.await(shows("#usage nav", "from child-100/") + "&&" + shows("#usage td", "child-100") + "&& !" + shows("#usage td", "child-099"))
		p.choose("#usage-from", "child-25")
		p.await(shows("#usage td", "child-299") + "&& !" + shows("#usage td", "child-249") + "&& document.querySelector('#usage-next').disabled")
		p.do(chromedp.Click(chromedp.CSS("#usage-back")))
		p.await(shows("#usage td", "child-100"))
	})

	job("failures-and-proxies", func(t *testing.T, p page) {
		proxy, err := cluster.StartProxy(ctx)
		must(t)(nil, err)
		defer proxy.Kill()
		through := cluster.Client(t, proxy)
		repeat(t, 50*time.Millisecond, func(ctx context.Context, _ int) { _, _ = through.Put(ctx, "", "") })
		p.await(shows("#failures tr", "key is not provided") + "&&" + shows("#failures tr", "127.0.0.1") + "&& !" + shows("#top", "No traffic"))
		p.await(`[...document.querySelectorAll('#nodes tr')].some((r) => r.querySelector('.tag')?.innerText === 'proxy' && r.querySelector('.number .bad'))`)
		p.await(shows("#events td", "Proxy ") + "&&" + shows("#proxies", "1 of 1 up"))
	})

	job("focus-and-selection", func(t *testing.T, p page) {
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`document.querySelector(%q).focus();
			getSelection().selectAllChildren(document.querySelector('#nodes strong'))`, many)))
		// The focused row loses its place, and the figures in the selected one change.
		must(t)(c.Put(ctx, "/small/key", strings.Repeat("x", 1400<<10)))
		p.await(shows("#usage tbody tr:first-child", "/small/"))
		if !p.holds(fmt.Sprintf(`document.activeElement.matches(%q) && String(getSelection()) === 'n1'`, many)) {
			t.Error("a refresh has dropped the focus or the selection")
		}
	})

	job("focus-and-selection-change-places", func(t *testing.T, p page) {
		must(t)(c.Put(ctx, "/swap/a", strings.Repeat("x", 20_000)))
		must(t)(c.Put(ctx, "/swap/b/key", strings.Repeat("x", 40_000)))
		p.openPrefix("/swap/")
		p.await(shows("#usage tbody tr:first-child", "/swap/b/"))
		p.run(`document.querySelector('#usage td button').focus(); getSelection().selectAllChildren(document.querySelector('#usage td span'))`)
		must(t)(c.Put(ctx, "/swap/a", strings.Repeat("x", 80_000)))
		p.reloadPanels()
		p.await(shows("#usage tbody tr:first-child", "/swap/a"))
		if !p.holds(`document.activeElement.matches('#usage td button') && String(getSelection()) === '/swap/a'`) {
			t.Error("a refresh has dropped the focus or the selection")
		}
	})

	job("next-page-starts-at-its-top", func(t *testing.T, p page) {
		// The largest children are on both pages, and fill the list.
		for i := range 20 {
			must(t)(c.Put(ctx, fmt.Sprint("/many/zebra-", i), strings.Repeat("x", 30_000)))
		}
		p.openPrefix("/many/")
		p.run(`document.querySelector('#usage > .body').scrollTop = 1000`)
		p.reloadPanels()
		p.await(`document.querySelector('#usage > .body').scrollTop === 1000`)
		p.do(chromedp.Click(chromedp.CSS("#usage-next")))
		p.await(shows("#usage nav", "from child-100/"))
		if !p.holds(`document.querySelector('#usage > .body').scrollTop === 0`) {
			t.Error("the next page is scrolled down")
		}
	})

	job("long-names", func(t *testing.T, p page) {
		filler := strings.Repeat("x", 250)
		var conditions []string
		for _, first := range "ABC" {
			for _, second := range "DEF" {
				must(t)(c.Put(ctx, fmt.Sprintf("/long/%s%c%[1]s%[3]c%[1]s", filler, first, second), ""))
				conditions = append(conditions, fmt.Sprintf(`names.some((name) => /x%cx+…x+%cx/.test(name) && name.length < 200)`, first, second))
			}
		}
		must(t)(c.Put(ctx, "/long/huge"+strings.Repeat("y", 14_000), ""))
		p.openPrefix("/long/")
		if !p.holds(`((names) => ` + strings.Join(conditions, "&&") + `)([...document.querySelectorAll('#usage td .key')].map((e) => e.innerText))`) {
			t.Errorf("the names do not show where they differ:\n%s", p.text())
		}
		if !p.holds(shows("#usage td", "/long/hugeyyy") + "&&" + shows("#usage td", "truncated") + "&& !" + shows("#usage", "not listed")) {
			t.Errorf("the name of 14 KB is not listed:\n%s", p.text())
		}
	})

	job("errors-of-all-calls", func(t *testing.T, p page) {
		other := cluster.Client(t, cluster.Members[1])
		kv, huge := pb.NewKVClient(other.ActiveConnection()), make([]byte, 3<<20)
		repeat(t, 500*time.Millisecond, func(ctx context.Context, _ int) { _, _ = kv.Put(ctx, &pb.PutRequest{Key: huge}) })
		third := cluster.Client(t, cluster.Members[2])
		repeat(t, 100*time.Millisecond, func(ctx context.Context, _ int) {
			_, _ = third.Revoke(ctx, 7)
			_, _ = third.Authenticate(ctx, "nobody", "")
		})
		p.await(shows("#failures", "LeaseRevoke") + "&&" + shows("#failures", "Authenticate") + "&&" + shows("#failures", "too large"))
		p.await(shows("#calls .bad", "ResourceExhausted") + "&&" + shows("#calls .bad", "NotFound") + "&&" + shows("#calls .bad", "FailedPrecondition"))
		p.await(`[2, 3].every((n) => document.querySelector('#nodes tr:nth-child(' + n + ') .number .bad'))`)
	})

	job("right-to-left", func(t *testing.T, p page) {
		const key = "/אב/تث/7"
		repeat(t, 50*time.Millisecond, func(ctx context.Context, _ int) { _, _ = c.Put(ctx, key, "") })
		must(t)(adminOf(t, cluster).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}))
		p.choose("#top-kind", "keys")
		p.await(leftToRight("#busiest td", "ב", "א", "ث", "ت", "7") + "&&" + leftToRight("#events td", "split", "ב", "א", "ث", "ت", `7".`))
	})

	job("hanging-server", func(t *testing.T, p page) {
		p.await(shows("#health", "Healthy"))
		must(t)(nil, cluster.Members[0].Pause())
		// Timers of one page fire in order, so this one measures the page's delay and not the machine's load.
		p.do(chromedp.Evaluate[chromedp.Void](`void setTimeout(() => (window.healthThen = document.querySelector('#health').innerText), 8000)`))
		p.await(`window.healthThen`)
		if !p.holds(`window.healthThen.includes('Unknown') &&` + shows("#summary", "This server does not answer")) {
			t.Errorf("the page of a paused server shows:\n%s", p.text())
		}
		must(t)(nil, cluster.Members[0].Resume())
		p.await(shows("#health", "Healthy") + "&& !" + shows("#summary", "does not answer"))
	})

	job("ended-session", func(t *testing.T, p page) {
		must(t)(c.UserAdd(ctx, "root", "secret"))
		must(t)(c.UserGrantRole(ctx, "root", "root"))
		must(t)(c.AuthEnable(ctx))
		p.signIn("root", "secret")
		p.await(shows("#usage td", "/many/"))
		root, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "secret", Logger: zap.NewNop()})
		must(t)(nil, err)
		defer root.Close()
		must(t)(root.UserChangePassword(ctx, "root", "other"))
		p.await(shows("#login-error", "The session has ended"))
		if p.holds(`/many|L21hbnkv|n1|cluster [0-9a-f]{8}|healthy/.test(document.documentElement.outerHTML) || document.querySelector('canvas[width]')`) {
			t.Error("data stays in the page")
		}
	})
}
