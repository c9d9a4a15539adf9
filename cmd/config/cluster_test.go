package config

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
)

// Ids are those that etcd v3.7.3 computes (membership.NewClusterFromURLsMap).
func TestIDsAreEtcds(t *testing.T) {
	for _, tt := range []struct{ name, advertise, cluster, token, want string }{
		{"a", "http://127.0.0.1:2380", "a=http://127.0.0.1:2380,b=http://127.0.0.1:22380,c=http://127.0.0.1:32380", "etcd-cluster",
			"66d3a070bf89b39: c=628170c800dbcee b=9e737febb6b99eee a=b71f75320dc06a6c"},
		{"c", "http://127.0.0.1:32380", "c=http://127.0.0.1:32380,a=http://127.0.0.1:2380,,b=http://127.0.0.1:22380", "tkn",
			"6a180b08df946f4a: a=ed398ac0e0cb95a c=763c9e70aa15678a b=e52329470e35c0c0"},
		{"default", "http://localhost:2380", "default=http://localhost:2380", "etcd-cluster", "cdf818194e3a8c32: default=8e9e05c52164694d"},
		{"n2", "http://10.0.0.2:2380,http://10.0.0.2:2381", "n2=http://10.0.0.2:2381,n2=http://10.0.0.2:2380,n1=http://10.0.0.1:2380", "etcd-cluster",
			"903cb15bbf72bc59: n1=3ebc01aec68d6d70 n2=fb5460567a6a59b0"},
	} {
		c := Config{Name: tt.name, InitialCluster: tt.cluster, InitialClusterToken: tt.token, InitialAdvertisePeerURLs: mustParseURLs(tt.advertise)}
		cluster, err := c.Cluster()
		if err != nil {
			t.Errorf("%s: %v", tt.cluster, err)
			continue
		}
		got := fmt.Sprintf("%x:", cluster.ID)
		for _, m := range cluster.Members {
			got += fmt.Sprintf(" %s=%x", m.Name, m.ID)
		}
		if got != tt.want {
			t.Errorf("%s: %s, want %s", tt.cluster, got, tt.want)
		}
		if own, ok := cluster.Member(tt.name); !ok || own.Name != tt.name {
			t.Errorf("%s: no member %s", tt.cluster, tt.name)
		}
		if _, ok := cluster.Member("x"); ok {
			t.Errorf("%s: a member x", tt.cluster)
		}
	}
}

// Errors are those of etcd v3.7.3 (types.NewURLsMap, ServerConfig.VerifyBootstrap), but
// for what it adds about the addresses that it has resolved.
func TestInitialClusterIsCheckedAsInEtcd(t *testing.T) {
	for _, tt := range []struct{ advertise, cluster, want string }{
		{"http://127.0.0.1:1", "b=http://127.0.0.1:1", `couldn't find local name "a" in the initial cluster configuration`},
		{"http://127.0.0.1:1", "", `couldn't find local name "a" in the initial cluster configuration`},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:2", "--initial-cluster has a=http://127.0.0.1:2 but missing from --initial-advertise-peer-urls=http://127.0.0.1:1"},
		{"http://127.0.0.1:1,http://127.0.0.1:2", "a=http://127.0.0.1:2", "--initial-advertise-peer-urls has http://127.0.0.1:1 but missing from --initial-cluster="},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b=http://127.0.0.1:1", "initial cluster a=http://127.0.0.1:1,b=http://127.0.0.1:1 has duplicate url"},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b=", "URL scheme must be http, https, unix, or unixs: "},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b", "URL scheme must be http, https, unix, or unixs: "},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b=ftp://x:1", "URL scheme must be http, https, unix, or unixs: ftp://x:1"},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b=http://x:1/p", "URL must not contain a path: http://x:1/p"},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,b=http://x", `URL address does not have the form "host:port": http://x`},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,=http://x:1", "has no name"},
		{"http://127.0.0.1:1", "a=http://127.0.0.1:1,,", ""},
	} {
		c := Config{Name: "a", InitialCluster: tt.cluster, InitialClusterToken: "t", InitialAdvertisePeerURLs: mustParseURLs(tt.advertise)}
		_, err := c.Cluster()
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %v, want %s", tt.cluster, err, tt.want)
		}
	}
}

func mustParseURLs(text string) []url.URL {
	urls, err := parseURLs(text)
	if err != nil {
		panic(fmt.Sprintf("config: built-in URL list %q: %v", text, err))
	}
	return urls
}
