package main

import (
	"fmt"
	"slices"
	"strings"
)

// origins returns a sentence for each build and machine that has measured one of the sections.
func (p *page) origins(ids []string) (lines []string) {
	for _, id := range ids {
		r := p.results.of(id)
		if r.Machine == nil {
			continue
		}
		line := fmt.Sprintf("Build %s. All servers and clients shared %d cores of %s.", r.Version, r.Machine.Cores, r.Machine.CPU)
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines
}

// otherOrigin names a record's build, and its processor if that is not the page's. It is empty
// if neither differs from the page's.
func (p *page) otherOrigin(id string) string {
	r, main := p.results.of(id), p.main()
	if r.Machine != nil && main.Machine != nil && r.Machine.CPU != main.Machine.CPU {
		return fmt.Sprintf("`%s`, on %d cores of %s", r.Version, r.Machine.Cores, r.Machine.CPU)
	}
	if r.ID != "" && r.Version != main.Version {
		return "`" + r.Version + "`"
	}
	return ""
}

// OtherBuild has a record's otherOrigin in parentheses after a space, or is empty.
func (p *page) OtherBuild(id string) string {
	if origin := p.otherOrigin(id); origin != "" {
		return " (build " + origin + ")"
	}
	return ""
}

// Version is that of the build that has measured the most sections.
func (p *page) Version() string { return p.main().Version }

// Builds renders the table that says which build has measured what. It names each build once,
// and is empty if one build has measured everything.
func (p *page) Builds() string {
	var origins []string
	titles := map[string][]string{}
	for _, r := range p.results {
		origin := p.otherOrigin(r.ID)
		if origin == "" {
			continue
		}
		if titles[origin] == nil {
			origins = append(origins, origin)
		}
		title := r.Title
		if s := sectionNamed(r.ID); s != nil {
			title = s.title
		}
		titles[origin] = append(titles[origin], title)
	}
	if len(origins) == 0 {
		return ""
	}
	var text strings.Builder
	text.WriteString("| Build | Figures |\n|---|---|\n")
	for _, origin := range origins {
		fmt.Fprintf(&text, "| %s | %s |\n", origin, strings.Join(titles[origin], "; "))
	}
	fmt.Fprintf(&text, "| `%s` | All others |", p.main().Version)
	return text.String()
}
