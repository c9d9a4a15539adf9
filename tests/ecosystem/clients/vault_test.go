//go:build linux

package clients

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// vaultConfig leaves the storage its defaults, with which Vault replaces its address by those of the member list.
const vaultConfig = `storage "etcd" {
	address = "http://%s"
}
listener "tcp" {
	address         = "%s"
	cluster_address = "%s"
	tls_disable     = true
}
disable_mlock = true
`

// vaultClient calls Vault's HTTP API.
type vaultClient struct {
	t              *testing.T
	address, token string
}

// call decodes the answer into out, unless that is nil.
func (v *vaultClient) call(method, path, body string, out any) error {
	request, err := http.NewRequestWithContext(deadline.Context(v.t), method, "http://"+v.address+"/v1/"+path, strings.NewReader(body))
	check(v.t, err)
	request.Header.Set("X-Vault-Token", v.token)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	switch {
	case err != nil || response.StatusCode/100 != 2:
		return fmt.Errorf("%s %s: status %d: %v %s", method, path, response.StatusCode, err, answer)
	case out == nil:
		return nil
	}
	return json.Unmarshal(answer, out)
}

func TestVaultStaysOnTheProxies(t *testing.T) {
	vault, hawser := binary(t, "HAWSER_VAULT"), binary(t, "HAWSER_BINARY")
	member := startHawser(t, 1).Members[0]
	awaitProxies := func(pattern string) {
		t.Helper()
		eventually(t, func() error {
			list, err := exec.CommandContext(t.Context(), hawser, "node", "list", "--endpoints", member.ClientURL()).CombinedOutput()
			if !regexp.MustCompile(pattern).Match(list) {
				return fmt.Errorf("no %s in: %v %s", pattern, err, list)
			}
			return nil
		})
	}
	addresses := []string{ports.Loopback(t), ports.Loopback(t)}
	startProxy := func(i int) *child.Process {
		url := "http://" + addresses[i]
		cmd := exec.Command(hawser, "proxy", "--name", fmt.Sprint("p", i), "--join", member.PeerURL(), "--listen-client-urls", url, "--advertise-client-urls", url)
		cmd.Env = child.Environ()
		process, err := child.Supervise(cmd)
		check(t, err)
		t.Cleanup(func() { process.Kill() })
		return process
	}
	proxies := []*child.Process{startProxy(0), startProxy(1)}
	awaitProxies(`\np0 +\w+ +up .*\np1 +\w+ +up `)

	v := &vaultClient{t: t, address: ports.Loopback(t)}
	start(t, vault, "vault.hcl", fmt.Sprintf(vaultConfig, addresses[0], v.address, ports.Loopback(t)), "server", "-config", "vault.hcl")
	eventually(t, func() error { return v.call(http.MethodGet, "sys/init", "", nil) })
	var initialized struct {
		Keys  []string
		Token string `json:"root_token"`
	}
	check(t, v.call(http.MethodPut, "sys/init", `{"secret_shares": 1, "secret_threshold": 1}`, &initialized))
	v.token = initialized.Token
	check(t, v.call(http.MethodPut, "sys/unseal", fmt.Sprintf(`{"key": %q}`, initialized.Keys[0]), nil))
	check(t, v.call(http.MethodPost, "sys/mounts/kv", `{"type": "kv"}`, nil))

	// Vault was given one proxy, and has a connection to each.
	const bothInUse = `\np0 +\w+ +up +\S+ +1 .*\np1 +\w+ +up +\S+ +1 `
	for i, proxy := range proxies {
		awaitProxies(bothInUse)
		check(t, proxy.Terminate(deadline.Context(t)))
		check(t, v.call(http.MethodPut, fmt.Sprint("kv/secret", i), `{"password": "pw"}`, nil))
		var list struct{ Data struct{ Keys []string } }
		check(t, v.call(http.MethodGet, "kv?list=true", "", &list)) // Vault does not cache lists.
		if len(list.Data.Keys) != i+1 {
			t.Errorf("after %d writes, the secrets are %q", i+1, list.Data.Keys)
		}
		startProxy(i)
	}
	awaitProxies(bothInUse)
}
