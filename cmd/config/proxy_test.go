package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestProxySource(t *testing.T) {
	const join = "--join=http://10.0.0.1:2380,https://peer:2380"
	for _, c := range []struct{ args, env, problem, warning string }{
		{args: join + " --listen-client-urls=http://0.0.0.0:2379 --max-txn-ops=7"},
		{env: "ETCD_JOIN=http://10.0.0.1:2380,https://peer:2380 ETCD_DATA_DIR=/x ETCD_INITIAL_CLUSTER=?", warning: "ETCD_DATA_DIR, ETCD_INITIAL_CLUSTER"},
		{problem: "--join is required"},
		{args: "--join=10.0.0.1:2380", problem: "--join=10.0.0.1:2380"},
		{args: join, env: "ETCD_JOIN=http://a:1", problem: "both set"},
		{args: join + " --data-dir=/x", problem: "--data-dir does not apply to a proxy"},
		{args: join, env: "ETCD_NAME=n1 ETCD_CONFIG_FILE=/x ETCD_ADVERTISE_CLIENT_URLS=http://n1:1", warning: "ETCD_ADVERTISE_CLIENT_URLS, ETCD_CONFIG_FILE, ETCD_NAME"},
		{args: join + " --advertise-client-urls=http://0.0.0.0:1", problem: "clients cannot connect"},
		{args: join, env: "ETCD_ALLOW_ANONYMOUS=maybe", problem: "must be true or false"},
		{args: join + " --peer-client-cert-auth", problem: "--peer-client-cert-auth does not apply"},
		{args: join + " --listen-client-urls=https://127.0.0.1:1", problem: "--cert-file"},
	} {
		fs := pflag.NewFlagSet("proxy", pflag.ContinueOnError)
		source := NewProxySource(fs)
		if err := fs.Parse(strings.Fields(c.args)); err != nil {
			t.Fatal(err)
		}
		loaded, warnings, err := source.Load(strings.Fields(c.env))
		if (err == nil) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) ||
			(len(warnings) == 0) != (c.warning == "") || !strings.Contains(fmt.Sprint(warnings), c.warning) || err == nil && len(loaded.Join) != 2 {
			t.Errorf("%+v: joins %v with the warnings %v and the error %v", c, loaded.Join, warnings, err)
		}
	}
}

func loadProxy(t *testing.T, args string) (Config, []string, error) {
	fs := pflag.NewFlagSet("proxy", pflag.ContinueOnError)
	source := NewProxySource(fs)
	if err := fs.Parse(strings.Fields(args)); err != nil {
		t.Fatal(err)
	}
	return source.Load(nil)
}

func TestProxyConfigFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "proxy.yaml")
	load := func(text, flags string) (Config, []string, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return loadProxy(t, "--config-file="+path+flags)
	}
	const plain = "join: [http://a:1]\r\nlisten-client-urls: http://0.0.0.0:2379\r\n"
	c, warnings, err := load("\uFEFF"+plain+"allow-less-protection: yes\r\n", "")
	if err != nil || len(warnings) > 0 || !c.AllowLessProtection || c.Name != "" || c.AdvertiseClientURLs != nil || len(c.Join) != 1 {
		t.Errorf("%+v, %v, %v", c, warnings, err)
	}
	if _, _, err := load(plain+"data-dir: /x\n", ""); !strings.Contains(fmt.Sprint(err), "line 3: data-dir does not apply to a proxy") {
		t.Errorf("a member's key: %v", err)
	}
	if _, _, err := load(plain, " --audit-log-path=a.log"); !strings.Contains(fmt.Sprint(err), "less protected") {
		t.Errorf("a protection beside the file: %v", err)
	}
}

func TestProxyTakesTheSettingsThatItIsNotGiven(t *testing.T) {
	settingsOf := func(pairs string) map[string]string {
		member := new(Config)
		member.EnsureDefaults()
		for _, pair := range strings.Fields(pairs) {
			name, value, _ := strings.Cut(pair, "=")
			if err := member.option(name).set(value); err != nil {
				t.Fatal(err)
			}
		}
		return member.SharedSettings()
	}
	const strict = "client-cert-allowed-cn=a,b tls-min-version=TLS1.3 cors=https://a host-whitelist=n1 enable-ui=false enable-grpc-gateway=false audit-log-reads=true"
	const other = "election-timeout=3000 heartbeat-interval=300 auth-token=jwt,sign-method=HS256,priv-key=/k auth-token-ttl=7 bcrypt-cost=12 max-txn-ops=9 max-learners=0"
	for _, c := range []struct {
		flags   string
		members []string
		want    string
		weaker  int
	}{
		{members: []string{strict + " " + other}, want: strict + " " + other},
		{members: []string{"max-txn-ops=5 client-cert-allowed-cn=a,b,c", strict + " max-txn-ops=6", ""}, want: strict + " max-txn-ops=5"},
		{flags: "--election-timeout=1000 --max-txn-ops=128", members: []string{other}, want: "election-timeout=1000 heartbeat-interval=100 max-txn-ops=128 bcrypt-cost=12"},
		{flags: "--client-cert-allowed-cn=b --host-whitelist=p1", members: []string{strict}, want: "client-cert-allowed-cn=b host-whitelist=p1"},
		{flags: "--client-cert-allowed-cn=b,c --enable-ui --tls-min-version=TLS1.2 --cors=* --host-whitelist=*", members: []string{strict}, weaker: 5},
		{flags: "--client-cert-allowed-hostname=a", members: []string{strict}, want: "client-cert-allowed-cn=", weaker: 1},
	} {
		proxy, _, err := loadProxy(t, "--join=http://a:1 "+c.flags)
		if err != nil {
			t.Fatal(err)
		}
		var members []map[string]string
		for _, pairs := range c.members {
			members = append(members, settingsOf(pairs))
		}
		if err := proxy.TakeFromMembers(append(members, nil)); err != nil { // The last is of release 0.9.0.
			t.Fatal(err)
		}
		for _, pair := range strings.Fields(c.want) {
			if name, value, _ := strings.Cut(pair, "="); proxy.option(name).get() != value {
				t.Errorf("%+v: --%s=%s", c, name, proxy.option(name).get())
			}
		}
		for _, member := range members {
			if risks := proxy.WeakerSettings(member); len(risks) != c.weaker {
				t.Errorf("%+v: %v", c, risks)
			}
		}
	}
}
