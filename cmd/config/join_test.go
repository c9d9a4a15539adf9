package config

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestBootstrapMethods(t *testing.T) {
	const seeds, token = "--join=http://localhost:2380,http://b:2380", " --initial-cluster-token=t"
	for args, want := range map[string]string{
		seeds + token + " --accept-joins":               "",
		"--accept-joins" + token:                        "",
		"--discovery-srv=a.test --discovery-srv-name=b": "",
		seeds:                                  "--initial-cluster-token of your own",
		"--accept-joins":                       "--initial-cluster-token of your own",
		"--join=http://localhost:2380" + token: "names only this node",
		"--join=b:2380" + token:                "form http://host:port",
		seeds + token + " --discovery-srv=a.test":                 "choose one of",
		seeds + token + " --initial-cluster=a=http://a:1":         "choose one of",
		seeds + token + " --listen-peer-urls=https://127.0.0.1:1": "--peer-cert-file",
		"--discovery-srv-name=b":                                  "needs --discovery-srv",
	} {
		if _, _, err := load(t, strings.Fields(args)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}

func TestMemberWithInitialClusterIgnoresTheJoinVariableOfAProxy(t *testing.T) {
	c, warnings, err := load(t, nil, "ETCD_JOIN=http://b:2380", "ETCD_INITIAL_CLUSTER=default=http://localhost:2380,b=http://b:2380")
	if err != nil || c.Join != nil || !strings.Contains(strings.Join(warnings, ""), "ETCD_JOIN is ignored") {
		t.Errorf("join %v, warnings %q, error %v", c.Join, warnings, err)
	}
}

func TestDiscoveryOptions(t *testing.T) {
	var args []string
	for _, arg := range strings.Fields(`endpoints=a:1,b:2 token=hunter2 dial-timeout=1s request-timeout=3s keepalive-time=4s keepalive-timeout=7s
		insecure-transport=false insecure-skip-tls-verify cert=c key=k cacert=ca user=u:hunter2 password=hunter2`) {
		args = append(args, "--discovery-"+arg)
	}
	c, _, err := load(t, args)
	want := Discovery{
		Endpoints: []string{"a:1", "b:2"}, Token: "hunter2", DialTimeout: time.Second, RequestTimeout: 3 * time.Second,
		KeepAliveTime: 4 * time.Second, KeepAliveTimeout: 7 * time.Second, SecureTransport: true, SkipTLSVerify: true,
		Cert: "c", Key: "k", CACert: "ca", User: "u:hunter2", Password: "hunter2",
	}
	if err != nil || !reflect.DeepEqual(c.Discovery, want) {
		t.Errorf("got %+v, %v", c.Discovery, err)
	}
	if strings.Contains(c.Describe(), "hunter2") {
		t.Errorf("a secret is described:\n%s", c.Describe())
	}
}

func TestSingleMemberIgnoresTheJoinVariableOfAProxy(t *testing.T) {
	c, warnings, err := load(t, []string{"--accept-proxies"}, "ETCD_JOIN=http://127.0.0.1:2380")
	if err != nil || c.Join != nil || !strings.Contains(strings.Join(warnings, ""), "ETCD_JOIN is ignored") {
		t.Errorf("join %v, warnings %q, error %v", c.Join, warnings, err)
	}
}

func TestJoinThatIsReportedAsIgnoredHasNoEffect(t *testing.T) {
	src := NewSource(pflag.NewFlagSet("hawser", pflag.ContinueOnError))
	src.HasData = func(string) bool { return true }
	c, warnings, err := src.Load([]string{"ETCD_JOIN=http://b:2380"})
	if err != nil || c.Join != nil || !strings.Contains(strings.Join(warnings, ""), "already initialized") {
		t.Errorf("join %v, warnings %q, error %v", c.Join, warnings, err)
	}
}
