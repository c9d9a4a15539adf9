package console

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func read(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile("../../../" + name)
	must(t)(nil, err)
	return content
}

type rule struct {
	Alert, Expr string
	Annotations map[string]string
}

func alertRules(t *testing.T) (rules []rule) {
	var file struct{ Groups []struct{ Rules []rule } }
	must(t)(nil, yaml.Unmarshal(read(t, "packaging/monitoring/alerts.yaml"), &file))
	for _, g := range file.Groups {
		rules = append(rules, g.Rules...)
	}
	if len(rules) == 0 {
		t.Fatal("no alert rules")
	}
	return rules
}

func TestEachAlertHasATestAndASectionOfTheManual(t *testing.T) {
	tests := string(read(t, "packaging/monitoring/alerts_test.yaml"))
	for _, r := range alertRules(t) {
		if !strings.Contains(tests, "alertname: "+r.Alert+"\n") {
			t.Errorf("%s has no test in alerts_test.yaml", r.Alert)
		}
		_, link, _ := strings.Cut(r.Annotations["runbook_url"], "/blob/main/")
		page, anchor, _ := strings.Cut(link, "#")
		heading := regexp.MustCompile(`(?mi)^#+ ` + strings.ReplaceAll(regexp.QuoteMeta(anchor), "-", "[ -]") + `$`)
		if anchor == "" || !heading.Match(read(t, page)) {
			t.Errorf("%s links to %q, which is no section of the manual", r.Alert, link)
		}
	}
}

var (
	// notMetric matches label matchers, durations, label lists, keywords and function names in PromQL.
	notMetric  = regexp.MustCompile(`\{[^}]*\}|\[[^\]]*\]|\w+ (by|without) \([^)]*\)|\w+\(|\b(or|unless|offset)\b`)
	identifier = regexp.MustCompile(`\b[a-z_]\w*`)

	histogramSeries = regexp.MustCompile(`_(bucket|count|sum)$`)
)

// TestMetricsPageIsCurrent shows that servers export every listed metric.
func TestDashboardAndAlertsUseOnlyListedMetrics(t *testing.T) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t)(nil, json.Unmarshal(read(t, "packaging/monitoring/dashboard.json"), &dashboard))
	queries := "hawser_build_info" // of the dashboard's variable
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries += " " + target.Expr
		}
	}
	for _, r := range alertRules(t) {
		queries += " " + r.Expr
	}
	used := identifier.FindAllString(notMetric.ReplaceAllString(queries, " "), -1)
	if !slices.Contains(used, "hawser_cluster_jobs") || !slices.Contains(used, "hawser_disk_total_bytes") {
		t.Fatalf("the queries were not understood: %v", used)
	}
	listed := listedMetrics(string(read(t, metricsPage)))
	for _, name := range used {
		histogram := listed[histogramSeries.ReplaceAllString(name, "")] == "histogram"
		if listed[name] == "" && !histogram && name != "up" {
			t.Errorf("the dashboard or an alert uses %s, which %s does not list", name, metricsPage)
		}
	}
}
