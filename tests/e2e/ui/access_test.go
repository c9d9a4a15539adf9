package ui

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/processes"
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

// hasKeys is the condition that a key of fill is anywhere in the document, visible or not, as text or in base64.
const hasKeys = `/registry|L3JlZ2lzdHJ5/.test(document.documentElement.outerHTML)`

func TestNoKeyStaysInThePageWhenAccessEnds(t *testing.T) {
	cluster, ctx := startClusterWith(t, processes.Options{Members: 1, Flags: []string{"--bcrypt-cost=4"}}), t.Context()
	c, server := cluster.Client(t), cluster.Members[0]
	fill(t, c, adminOf(t, cluster))
	must(t)(c.RoleAdd(ctx, "operator"))
	must(t)(c.RoleGrantPermission(ctx, "operator", "hawser:operator", "", 0))
	for _, user := range []string{"root", "olga"} {
		must(t)(c.UserAdd(ctx, user, "secret"))
		must(t)(c.UserGrantRole(ctx, user, "root"))
	}
	must(t)(c.UserGrantRole(ctx, "olga", "operator"))
	must(t)(c.AuthEnable(ctx))
	root, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "secret", Logger: zap.NewNop()})
	must(t)(nil, err)
	defer root.Close()
	p := newPage(t)
	p.open(server)

	t.Log("root becomes an operator")
	p.signIn("olga", "secret")
	p.await(allLoaded + "&&" + hasKeys)
	must(t)(root.UserRevokeRole(ctx, "olga", "root"))
	p.await(shows("#events td", "was split off.") + `&& document.querySelector('#usage').hidden && document.querySelector('#heat').hidden`)
	if p.holds(hasKeys) {
		t.Error("keys stay in the page of an operator")
	}
	p.run(`window.old = true; document.querySelector('#sign-out').click()`)
	p.await(`!window.old`)

	t.Log("root signs out while the server hangs")
	p.signIn("root", "secret")
	p.await(allLoaded + "&&" + hasKeys)
	must(t)(nil, server.Pause())
	p.run(`document.querySelector('#sign-out').click()`)
	if !p.holds(shows("#login", "Sign in") + "&& !" + hasKeys + `&& !document.querySelector('canvas')`) {
		t.Error("keys stay in the page after a sign-out")
	}
	must(t)(nil, server.Resume())
	p.await(`!document.querySelector('#login').inert`)
	p.signIn("root", "secret")
	p.await(allLoaded + "&&" + hasKeys)
}
