package kube

import "testing"

func TestRootOfAKey(t *testing.T) {
	for key, c := range map[string]struct {
		object Object
		root   Root
	}{
		"/registry/pods/shop/a":               {Object{APIVersion: "v1", Namespace: "shop", Name: "a"}, DefaultRoot},
		"/registry/services/specs/shop/a":     {Object{APIVersion: "v1", Namespace: "shop", Name: "a"}, DefaultRoot},
		"/registry/deployments/shop/a":        {Object{APIVersion: "apps/v1", Namespace: "shop", Name: "a"}, DefaultRoot},
		"/kubernetes.io/namespaces/shop":      {Object{APIVersion: "v1", Name: "shop"}, "/kubernetes.io/"},
		"/c1/registry/example.com/widgets/w1": {Object{APIVersion: "example.com/v1", Name: "w1"}, "/c1/registry/"},
		"/copies/a":                           {Object{APIVersion: "v1", Namespace: "shop", Name: "a"}, ""},
	} {
		if root, ok := RootOf([]byte(key), &c.object); root != c.root || ok != (c.root != "") {
			t.Errorf("%s has root %q, %v", key, root, ok)
		}
	}
	for prefix, root := range map[string]Root{"/registry": DefaultRoot, "registry/": DefaultRoot, "/": "/"} {
		if got := RootOfPrefix(prefix); got != root {
			t.Errorf("--etcd-prefix %s gives %q", prefix, got)
		}
	}
}
