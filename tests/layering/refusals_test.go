package layering

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRefusalsTakeTheirVersionFromTheTable(t *testing.T) {
	namesVersion := regexp.MustCompile(`(needs?|wait for|not at) (cluster )?version \d`)
	for _, f := range goFiles(t) {
		if f.isTest || strings.HasPrefix(f.name, "tests/") {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			literal, ok := n.(*ast.BasicLit)
			if !ok || strings.Trim(literal.Value, `"`) == placementpb.TenantsNeedUpgrade {
				return true
			}
			if namesVersion.MatchString(literal.Value) {
				t.Errorf("%s: use Refusal or Since of the feature in internal/feature", f.position(literal))
			}
			return true
		})
	}
	// It was released as a constant.
	if want := feature.Tenants.Refusal(); !strings.HasPrefix(want, placementpb.TenantsNeedUpgrade) {
		t.Errorf("placementpb.TenantsNeedUpgrade is %q, want the beginning of %q", placementpb.TenantsNeedUpgrade, want)
	}
}
