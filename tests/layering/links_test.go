package layering

import (
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// markdownLink matches the target of an inline link, an image or a link definition.
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)|^\[[^\]]+\]: +(\S+)`)
	markdownHeading = regexp.MustCompile(`^#{1,6} +(.*)`)
	linkTarget      = regexp.MustCompile(`\]\([^)]*\)`)
	codeSpan        = regexp.MustCompile("`[^`]*`")
	notInAnchor     = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// proseLines returns the lines of a Markdown text, with those of fenced code blocks empty.
func proseLines(text string) []string {
	lines, fenced := strings.Split(text, "\n"), false
	for i, line := range lines {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
		}
		if fenced {
			lines[i] = ""
		}
	}
	return lines
}

// anchors returns the anchors that GitHub gives to the headings of a Markdown text.
func anchors(text string) (found []string) {
	seen := make(map[string]int)
	for _, line := range proseLines(text) {
		m := markdownHeading.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		title := strings.ToLower(strings.TrimSpace(linkTarget.ReplaceAllString(m[1], "")))
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(title, ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		found = append(found, anchor)
	}
	return found
}

// brokenLinks checks the relative links of pages, which maps paths to Markdown texts.
func brokenLinks(pages map[string]string, exists func(name string) bool) (broken []string) {
	for _, name := range sortedKeys(pages) {
		for i, line := range proseLines(pages[name]) {
			for _, m := range markdownLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, ""), -1) {
				link := m[1] + m[2]
				u, err := url.Parse(link)
				if err == nil && u.IsAbs() {
					continue
				}
				target := name
				if err == nil && u.Path != "" {
					target = path.Join(path.Dir(name), u.Path)
				}
				text, isPage := pages[target]
				if err != nil || !isPage && !exists(target) || isPage && u.Fragment != "" && !slices.Contains(anchors(text), u.Fragment) {
					broken = append(broken, fmt.Sprintf("%s:%d: %s", name, i+1, link))
				}
			}
		}
	}
	return broken
}

func TestMarkdownLinksResolve(t *testing.T) {
	root, pages := moduleRoot(t), make(map[string]string)
	for _, name := range moduleFiles(t) {
		if path.Ext(name) == ".md" {
			text, err := os.ReadFile(filepath.Join(root, name))
			if err != nil {
				t.Fatal(err)
			}
			pages[name] = string(text)
		}
	}
	if pages["README.md"] == "" {
		t.Fatal("README.md was not found")
	}
	for _, link := range brokenLinks(pages, func(name string) bool {
		_, err := os.Stat(filepath.Join(root, name))
		return err == nil
	}) {
		t.Errorf("%s: no such file or heading; fix the link", link)
	}
}

// isManualPage reports whether a page is written for users. The index is left out, because
// it must lead to the pages for contributors.
func isManualPage(name string) bool {
	inManual := path.Dir(name) == "docs" || path.Dir(name) == "docs/reference"
	return inManual && path.Ext(name) == ".md" && name != "docs/README.md"
}

func TestManualDoesNotLinkToDesignPages(t *testing.T) {
	forContributors := regexp.MustCompile(`\]\([^)]*(DESIGN\.md|ARCHITECTURE\.md|internals/)[^)]*\)`)
	for _, name := range moduleFiles(t) {
		if !isManualPage(name) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(moduleRoot(t), name))
		if err != nil {
			t.Fatal(err)
		}
		for _, link := range forContributors.FindAllString(string(text), -1) {
			t.Errorf("%s links to %s: state what an operator needs in the manual, and drop the link", name, link[1:])
		}
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := brokenLinks(map[string]string{
		"a.md": "# Top\n[ok](d/b.md#the---flag-r4) [ok](d/b.md#x-1) [ok](#top) [ok](https://example.com) `[code](no.md)`\n" +
			"[bad](no.md) [bad](#no) [bad](d/b.md#comment)\n[bad]: gone.md",
		"d/b.md": "## The `--flag` (R4)\n## X\n## X\n```\n# comment\n[code](no.md)\n```\n![ok](../c.svg) [bad](a.md)",
	}, func(name string) bool { return name == "c.svg" })
	want := []string{"a.md:3: no.md", "a.md:3: #no", "a.md:3: d/b.md#comment", "a.md:4: gone.md", "d/b.md:8: a.md"}
	if !slices.Equal(got, want) {
		t.Errorf("broken links %q, want %q", got, want)
	}
}

// releasedLinks are the pages and headings that released servers, alert rules and manifests name.
const releasedLinks = `
kubernetes.md monitoring.md monitoring.md#outages operations.md#a-disk-stalls
operations.md#a-link-between-two-nodes-fails operations.md#failures operations.md#no-quorum operations.md#replace-a-node
recovery.md security.md#renew-certificates standby.md standby.md#monitor-a-follower
troubleshooting.md#errors-that-clients-see troubleshooting.md#slow-requests-and-shutdown upgrade.md
`

func TestReleasedLinksResolve(t *testing.T) {
	for link := range strings.FieldsSeq(releasedLinks) {
		page, anchor, _ := strings.Cut(link, "#")
		text, err := os.ReadFile(filepath.Join(moduleRoot(t), "docs", page))
		if err != nil || anchor != "" && !slices.Contains(anchors(string(text)), anchor) {
			t.Errorf("a release links to docs/%s: keep it, with a link to the new place", link)
		}
	}
}
