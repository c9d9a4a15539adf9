package ui

import (
	"strings"
	"testing"
)

func TestOperatorSeesNoKeyAndSignsOut(t *testing.T) {
	cluster, ctx := startCluster(t, "--bcrypt-cost=4"), t.Context()
	c := cluster.Client(t, cluster.Members[0])
	fill(t, c, adminOf(t, cluster))
	must(t)(c.UserAdd(ctx, "root", "secret"))
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.UserAdd(ctx, "olga", "secret"))
	must(t)(c.RoleAdd(ctx, "operator"))
	must(t)(c.RoleGrantPermission(ctx, "operator", "hawser:operator", "", 0))
	must(t)(c.UserGrantRole(ctx, "olga", "operator"))
	must(t)(c.AuthEnable(ctx))
	p := newPage(t)
	p.open(cluster.Members[0])
	p.signIn("olga", "secret")
	p.await(shows("#range-count", "10") + "&&" + shows("#events td", "was split off.") + "&&" + shows("#jobs", "No jobs") +
		`&& document.querySelector('#top').dataset.loaded === 'true' && document.querySelector('#usage').hidden && document.querySelector('#heat').hidden`)
	p.screenshot("operator")
	if text := p.text(); strings.Contains(text, "/registry") {
		t.Errorf("the page shows a key:\n%s", text)
	}

	// Somebody has copied the session.
	p.holds(`(sessionStorage.setItem('copy', sessionStorage.getItem('token')), window.old = true, document.querySelector('#sign-out').click(), true)`)
	p.await(`!window.old && document.querySelector('#login')?.hidden === false`)
	p.holds(`(sessionStorage.setItem('token', sessionStorage.getItem('copy')), true)`)
	p.open(cluster.Members[0])
	p.await(shows("#login-error", "session has ended"))
	p.signIn("root", "secret")
	p.await(allLoaded + "&&" + shows("#usage", "registry"))
}
