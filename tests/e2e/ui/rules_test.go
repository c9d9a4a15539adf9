package ui

import (
	"crypto/rand"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestRulesLabelsAndReasonsAreShown(t *testing.T) {
	// The slowest snapshot rate keeps a move visible.
	cluster, ctx := startCluster(t, "--bcrypt-cost=4", "--snapshot-rate-bytes=65536"), t.Context()
	c, admin, p := cluster.Client(t, cluster.Members[0]), adminOf(t, cluster), newPage(t)
	const prefix = "/secret" + markup
	for _, key := range []string{"/a", "/b", "/c", "/d"} {
		blob := make([]byte, 256<<10)
		_, _ = rand.Read(blob) // never fails
		must(t)(c.Put(ctx, prefix+key, string(blob)))
	}
	members, err := c.MemberList(ctx)
	must(t)(nil, err)
	for _, m := range members.Members {
		change(t, func() error {
			_, err := admin.LabelNode(ctx, &adminpb.LabelNodeRequest{NodeId: m.ID, Set: []string{"host=" + m.Name, "note=" + markup}})
			return err
		})
	}
	place := func(host string) {
		change(t, func() error {
			rule := &adminpb.PlacementRule{Name: "hot", Prefix: []byte(prefix), Replicas: 1, Require: []string{"host=" + host}, Forbid: []string{"disk=hdd"}}
			_, err := admin.SetRule(ctx, &adminpb.SetRuleRequest{Rule: rule, AllowFewerFailures: true, AllowSingleCopy: true})
			return err
		})
	}
	const hot = "#rules tbody tr:nth-child(2)"
	p.open(cluster.Members[0])
	p.await(shows("#nodes .label", "host=n2") + "&&" + shows("#nodes .label", "note="+markup) + `&& document.querySelector('#rules').hidden`)

	t.Log("a rule is met")
	place("n2")
	p.await(shows(hot, prefix) + "&&" + shows(hot, "host=n2") + "&&" + shows(hot, "disk=hdd") + "&&" + shows(hot+" .state", "met") + "&&" + shows(hot, "1.0 MiB"))
	p.await(shows("#ranges-part", "3 ranges"))
	p.run(`document.querySelector('#ranges canvas').focus()`)
	p.press(kb.ArrowRight + kb.ArrowRight)
	p.await(shows("#ranges .detail", "rule hot") + "&&" + shows("#ranges .detail", "on n2 ·") + "&&" + shows("#range .body p", "."))

	t.Log("its change is a job with a reason and progress")
	place("n3")
	p.await(shows(hot, "to copy") + "&&" + shows("#jobs .reason", "hot") + "&&" + shows("#jobs .job", "of 1.0 MiB left") +
		`&& [...document.querySelectorAll('#jobs progress')].some((bar) => bar.position > 0 && bar.position < 1)` + "&&" + shows("#range .body p", "n3"))
	p.screenshot("rules")
	p.await(shows(hot+" .state", "met") + "&&" + shows("#ranges .detail", "on n3 ·"))
	if p.holds(`document.querySelector('main img')`) {
		t.Error("the page has markup from a label or a prefix")
	}

	t.Log("an operator sees the rule without its prefix")
	must(t)(c.RoleAdd(ctx, "operator"))
	must(t)(c.RoleGrantPermission(ctx, "operator", "hawser:operator", "", 0))
	for user, role := range map[string]string{"root": "root", "olga": "operator"} {
		must(t)(c.UserAdd(ctx, user, "password"))
		must(t)(c.UserGrantRole(ctx, user, role))
	}
	must(t)(c.AuthEnable(ctx))
	p.signIn("olga", "password")
	p.await(shows(hot, "host=n3") + "&&" + shows("#events td", "."))
	p.run(`document.querySelector('#ranges canvas').focus()`)
	p.press(kb.ArrowRight + kb.ArrowRight)
	p.await(shows("#ranges .detail", "rule hot") + "&&" + shows("#range .body p", "."))
	if p.holds(`document.documentElement.outerHTML.includes('/secret')`) {
		t.Errorf("the page shows a key:\n%s", p.text())
	}
}

func TestTheCauseOfABrokenRuleLeavesRoomForTheNames(t *testing.T) {
	cluster, p := startCluster(t), newPage(t)
	admin, down := adminOf(t, cluster), cluster.Members[2]
	members, err := cluster.Client(t, cluster.Members[0]).MemberList(t.Context())
	must(t)(nil, err)
	for _, m := range members.Members {
		change(t, func() error {
			_, err := admin.LabelNode(t.Context(), &adminpb.LabelNodeRequest{NodeId: m.ID, Set: []string{"host=" + m.Name}})
			return err
		})
	}
	must(t)(nil, down.Terminate(t.Context()))
	change(t, func() error {
		rule := &adminpb.PlacementRule{Name: "events", Prefix: []byte("/registry/events/"), Replicas: 1, Require: []string{"host=" + down.Name}}
		_, err := admin.SetRule(t.Context(), &adminpb.SetRuleRequest{Rule: rule, AllowFewerFailures: true, AllowSingleCopy: true})
		return err
	})
	p.do(chromedp.EmulateViewport(1100, 800))
	p.open(cluster.Members[0])
	p.await(shows("#rules .bad", "Broken: "))
	p.screenshot("broken-rule")
	if p.holds(`[...document.querySelectorAll('#rules strong, #rules .key')].some((e) => e.getClientRects().length > 1)`) {
		t.Error("the name or the prefix of a rule takes two lines")
	}
}
