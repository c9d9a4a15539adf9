package ui

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// patience is how long the page is given to show something, even on a busy machine.
const patience = 90 * time.Second

// allLoaded is true once each of the eight panels has shown an answer.
const allLoaded = `document.querySelectorAll('[data-loaded=true]').length === 8`

func must(tb testing.TB) func(any, error) {
	return func(_ any, err error) {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
	}
}

func startCluster(tb testing.TB, flags ...string) *processes.Cluster {
	return startClusterWith(tb, processes.Options{Flags: flags})
}

// startClusterWith fills in the binary and the directory.
func startClusterWith(tb testing.TB, opt processes.Options) *processes.Cluster {
	opt.Binary = os.Getenv("HAWSER_BINARY")
	if opt.Binary == "" {
		tb.Fatal("HAWSER_BINARY must name the server; run `make test-ui`")
	}
	opt.Dir = tb.TempDir()
	opt.Flags = append(opt.Flags, "--unsafe-no-fsync")
	return processes.Run(tb, opt)
}

func adminOf(tb testing.TB, c *processes.Cluster) adminpb.AdminClient {
	return adminpb.NewAdminClient(c.Client(tb, c.Members[0]).ActiveConnection())
}

// page is a browser with one tab.
type page struct {
	tb  testing.TB
	ctx context.Context
}

// newPage starts a browser. An uncaught exception or a violation of the content security policy
// fails the test.
func newPage(tb testing.TB, options ...chromedp.ExecAllocatorOption) page {
	browser, err := exec.LookPath(cmp.Or(os.Getenv("CHROMIUM"), "chromium"))
	if err != nil {
		tb.Fatalf("install Chromium, or name it in CHROMIUM: %v", err)
	}
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(slices.Concat(chromedp.DefaultExecAllocatorOptions[:], options),
		chromedp.ExecPath(browser), chromedp.WSURLReadTimeout(patience),
		chromedp.Flag("disable-gpu", true), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*"))...)
	ctx, closeTab := chromedp.NewContext(ctx)
	messages, done := chromedp.Console(ctx), make(chan struct{})
	go func() {
		defer close(done)
		for m, err := range messages {
			if err != nil {
				return
			}
			if m.IsException() || m.Source == "security" {
				tb.Errorf("in the browser: %s (%s:%d)", m.Text, m.URL, m.Line+1)
			}
		}
	}()
	tb.Cleanup(func() {
		closeTab()
		stop()
		<-done
	})
	p := page{tb, ctx}
	p.do(chromedp.EmulateViewport(1360, 800))
	return p
}

func (p page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.tb.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, patience)
	defer cancel()
	must(p.tb)(nil, chromedp.Do(ctx, steps...))
}

func (p page) open(m *processes.Member) { p.do(chromedp.Navigate(m.ClientURL() + "/ui")) }

// holds evaluates a JavaScript condition.
func (p page) holds(condition string) bool {
	ok, err := chromedp.Run(p.ctx, chromedp.Evaluate[bool]("Boolean("+condition+")"))
	return err == nil && ok
}

func (p page) await(condition string) {
	p.tb.Helper()
	deadline, again := time.After(patience), time.Tick(25*time.Millisecond)
	for !p.holds(condition) {
		select {
		case <-again:
		case <-deadline:
			p.screenshot("failure")
			p.tb.Fatalf("the page never met %s; it shows:\n%s", condition, p.text())
		}
	}
}

// shows is the condition that an element is visible and has some text.
func shows(selector, text string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.checkVisibility() && e.innerText.includes(%q))`, selector, text)
}

// painted is the condition that a section's canvas has a pixel of a colour of the style sheet.
func painted(section, colour string) string {
	return fmt.Sprintf(`(() => {
		const canvas = document.querySelector('%s canvas');
		const rgb = parseInt(getComputedStyle(canvas).getPropertyValue('--%s').trim().slice(1), 16);
		const data = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data;
		return data.some((_, i) => i %% 4 === 0 && data[i + 3] === 255 && (data[i] << 16 | data[i + 1] << 8 | data[i + 2]) === rgb);
	})()`, section, colour)
}

func (p page) text() string {
	text, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("document.body.innerText"))
	must(p.tb)(nil, err)
	return strings.TrimSpace(text)
}

func (p page) signIn(user, password string) {
	p.tb.Helper()
	p.await(shows("#login", "Sign in"))
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelector('#login').reset()`),
		chromedp.SendKeys(chromedp.CSS("#user"), user), chromedp.SendKeys(chromedp.CSS("#password"), password+"\r"))
}

// press types keys, such as kb.Enter, into the element that has the focus.
func (p page) press(keys string) {
	p.tb.Helper()
	p.do(chromedp.KeyEvent(keys))
}

// run evaluates JavaScript for its effect.
func (p page) run(script string) {
	p.tb.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](script))
}

func (p page) choose(selector, value string) {
	p.tb.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(
		`Object.assign(document.querySelector(%q), {value: %q}).dispatchEvent(new Event('change'))`, selector, value)))
}

// screenshot saves the whole page in the directory HAWSER_UI_SCREENSHOTS, if that is set.
func (p page) screenshot(name string) {
	p.tb.Helper()
	dir := os.Getenv("HAWSER_UI_SCREENSHOTS")
	if dir == "" {
		return
	}
	must(p.tb)(nil, os.MkdirAll(dir, 0o755))
	p.saveAs(filepath.Join(dir, name+".png"))
}

// saveAs writes the whole page to a PNG file.
func (p page) saveAs(path string) {
	p.tb.Helper()
	image, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
	must(p.tb)(nil, err)
	must(p.tb)(nil, os.WriteFile(path, image, 0o644))
}
