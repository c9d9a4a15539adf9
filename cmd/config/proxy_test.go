package config

import (
	"fmt"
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
		{args: join + " --config-file=/x", problem: "--config-file does not apply"},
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
