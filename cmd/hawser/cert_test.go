package main

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// succeeds runs a command line, and returns its output.
func succeeds(t *testing.T, line string) string {
	t.Helper()
	code, out, errs := execute(t, "", strings.Fields(line)...)
	if code != 0 {
		t.Fatalf("%s: exit code %d: %s", line, code, errs)
	}
	return out
}

// refuses runs a command line that must fail, name a cause, and change no file of the working directory.
func refuses(t *testing.T, line, cause string) {
	t.Helper()
	before := filesHere(t)
	if code, _, errs := execute(t, "", strings.Fields(line)...); code == 0 || !strings.Contains(errs, cause) {
		t.Errorf("%s: exit code %d, want %q in: %s", line, code, cause, errs)
	}
	if !maps.Equal(before, filesHere(t)) {
		t.Errorf("%s has changed files", line)
	}
}

func filesHere(t *testing.T) map[string]string {
	files := map[string]string{}
	if err := filepath.WalkDir(".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files[path] = readText(t, path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return files
}

func putFiles(t *testing.T, files map[string]string) {
	for path, text := range files {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		} else if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func certificatesIn(t *testing.T, path string) []*x509.Certificate {
	t.Helper()
	all, err := textfile.Certificates(path)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func verifies(t *testing.T, path, bundle, host string, usage x509.ExtKeyUsage) bool {
	chain := certificatesIn(t, path)
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: textfile.CertPool(certificatesIn(t, bundle)), Intermediates: textfile.CertPool(chain), DNSName: host, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	return err == nil
}

// statuses returns those of `cert list` by file.
func statuses(t *testing.T, flags string) map[string]string {
	t.Helper()
	var listed []struct{ File, Status string }
	if err := json.Unmarshal([]byte(succeeds(t, "cert list -o json "+flags)), &listed); err != nil {
		t.Fatal(err)
	}
	byFile := map[string]string{}
	for _, c := range listed {
		byFile[c.File] = c.Status
	}
	return byFile
}

func TestInitWritesASecureCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init . n1=10.0.0.1,lb.example n2=[fd00::2]:4000 n3=N3.example --set zone=007 --set auto-compaction-retention=")
	first := filesHere(t)
	n1, n2 := loadValid(t, "--config-file", "n1/hawser.yaml"), loadValid(t, "--config-file", "n2/hawser.yaml")
	if !n1.ClientTLS.ClientCertAuth || !n1.PeerTLS.ClientCertAuth || n1.InitialRootPassword == "" || n1.Backups.InitialRecipients == "" ||
		n1.InitialClusterToken != n2.InitialClusterToken || len(n1.Join) != 3 || n1.Zone != "007" || strings.Contains(first["n1/hawser.yaml"], "compaction") {
		t.Errorf("n1 has:\n%s", first["n1/hawser.yaml"])
	}
	if url := n2.InitialAdvertisePeerURLs[0].String(); url != "https://[fd00::2]:4001" || n2.PeerTLS.KeyFile != "n2/peer.key" {
		t.Errorf("n2 has the peer URL %s and the key %s", url, n2.PeerTLS.KeyFile)
	}
	const server, client = x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	if !verifies(t, "n1/server.crt", "operator/ca.crt", "lb.example", server) || !verifies(t, "n3/peer.crt", "n2/peer-ca.crt", "n3.example", client) ||
		verifies(t, "operator/root.crt", "n1/peer-ca.crt", "", client) || verifies(t, "n1/server.crt", "n1/ca.crt", "", client) {
		t.Error("a certificate must be good for its own purpose only")
	}
	for path, text := range first {
		info, _ := os.Stat(path)
		if secret := !strings.Contains(path, ".cr"); secret && info.Mode().Perm() != 0o600 {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
		if !strings.HasPrefix(path, "operator") && (strings.Contains(path, "ca.key") || strings.Contains(text, "AGE-SECRET")) {
			t.Errorf("%s has a key of the operator", path)
		}
	}

	succeeds(t, "init . n1=10.0.0.1 n4=10.0.0.4")
	later := filesHere(t)
	for path, text := range first {
		if later[path] != text {
			t.Errorf("a later node has changed %s", path)
		}
	}
	if n4 := loadValid(t, "--config-file", "n4/hawser.yaml"); n4.InitialClusterToken != n1.InitialClusterToken || n4.InitialClusterState != "existing" || n4.Zone != "007" {
		t.Errorf("n4 has:\n%s", later["n4/hawser.yaml"])
	}
	succeeds(t, "cert issue p1 --hosts 10.0.0.9")
	succeeds(t, "cert issue web --anonymous")
	if !verifies(t, "p1/peer.crt", "n1/peer-ca.crt", "10.0.0.9", client) || certificatesIn(t, "operator/web.crt")[0].Subject.CommonName != "" {
		t.Error("a proxy needs a peer certificate, and a JSON client one without a common name")
	}
	succeeds(t, "init other n1=127.0.0.2")
	if loadValid(t, "--config-file", "other/n1/hawser.yaml").InitialClusterToken == n1.InitialClusterToken {
		t.Error("two clusters have one token")
	}
	if !verifies(t, "other/n1/peer.crt", "other/n1/peer-ca.crt", "127.0.0.1", client) {
		t.Error("a node on a loopback address connects from 127.0.0.1, which its certificate must name")
	}
}

func TestInitAndCertRefuseBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init c n1=10.0.0.1 n2=10.0.0.2")
	const ca = " c/operator/ca.crt --ca-key c/operator/ca.key"
	for line, cause := range map[string]string{
		"init a=10.0.0.1 b=10.0.0.2":                           "first argument is the directory",
		"init d a=https://10.0.0.1":                            "NAME=HOST",
		"init d a=10.0.0.1,b=10.0.0.2":                         "an argument of its own",
		"init d a=10.0.0.256":                                  "not the IP address",
		"init d a=0.0.0.0":                                     "not the IP address",
		"init d a=h:65535":                                     "the port must",
		"init d ../a=h":                                        "not a valid name",
		"init d operator=h":                                    "not a valid name",
		"init d a=h A=i":                                       "given twice",
		"init d a=h b=h:2381":                                  "share a port",
		"init d a=h --set replicas=many":                       "replicas",
		"init d a=h --set zonee=x":                             `unknown key "zonee"; the nearest`,
		"init d a=h --validity 0":                              "at least a minute",
		"init d a=h --ca c/operator/ca.crt":                    "--ca-key",
		"init d a=h --ca c/n1/peer.crt --ca-key c/n1/peer.key": "may not sign",
		"init d a=h --ca" + ca + " --peer-ca c/operator/ca.crt --peer-ca-key c/operator/ca.key": "bypass authentication",
		"init c n1=10.0.0.9":                  "never overwritten",
		"init c n3=10.0.0.1":                  "share a port",
		"init c n3=h --ca" + ca:               "has its CAs already",
		"init c/operator n3=h":                "has files of a cluster",
		"cert list":                           "has no ca.crt",
		"cert --dir c issue root":             "never overwritten",
		"cert --dir c issue ca":               "never overwritten",
		"cert --dir c issue ../x":             "not a valid name",
		"cert --dir c renew n1 nobody":        "neither a name",
		"cert --dir c revoke ca":              "is a CA",
		"cert --dir c rotate reissue":         "rotate trust",
		"cert --dir c rotate trust --only x":  "client or peer",
		"cert --dir c rotate trust --ca" + ca: "key of the old one",
	} {
		refuses(t, line, cause)
	}
	settings := readText(t, "c/operator/settings.yaml")
	putFiles(t, map[string]string{"c/operator/settings.yaml": "```yaml\n" + settings})
	refuses(t, "init c n3=h", "settings.yaml: yaml:")
	succeeds(t, "init other n1=h")
	putFiles(t, map[string]string{"c/operator/ca.crt": readText(t, "other/operator/ca.crt")})
	refuses(t, "cert --dir c issue x", "is not in")
}

func TestInitTellsAWrongCommandLineFromAFailure(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init c n1=10.0.0.1")
	for line, want := range map[string]int{
		"init d a=h A=i":                 exitUsage,
		"init d root=h":                  exitUsage,
		"init d ../a=h":                  exitUsage,
		"init d a=h,a_b!":                exitUsage,
		"init d a=h b=h:2381":            exitUsage,
		"init d a=h --set zonee=x":       exitUsage,
		"init d a=h --set replicas=many": exitUsage,
		"init d a=h --set name=b":        exitUsage,
		"init c n1=10.0.0.9":             exitFailed,
		"init c/operator n3=h":           exitFailed,
	} {
		if code, _, errs := execute(t, "", strings.Fields(line)...); code != want {
			t.Errorf("%s: exit code %d, want %d: %s", line, code, want, errs)
		}
	}
}

func TestRevocationCoversReplacedCertificates(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init . n1=h")
	succeeds(t, "cert issue app --validity 7d")
	// status is that of a copy of a certificate.
	status := func(text string) string {
		putFiles(t, map[string]string{"operator/copy.crt": text})
		defer os.Remove("operator/copy.crt")
		return statuses(t, "")["operator/copy.crt"]
	}
	first, key := readText(t, "operator/app.crt"), readText(t, "operator/app.key")
	succeeds(t, "cert renew")
	second := readText(t, "operator/app.crt")
	if status(first) != "expiring" || status(second) != "valid" || readText(t, "operator/app.key") != key {
		t.Error("a renewal must extend the certificate, and keep the key")
	}
	refuses(t, "cert revoke app --replaced", "--new-key") // A leaked key would stay valid.
	succeeds(t, "cert renew app --new-key")
	succeeds(t, "cert revoke app --replaced")
	if third := readText(t, "operator/app.crt"); status(first) != "revoked" || status(second) != "revoked" || status(third) != "valid" {
		t.Error("only the replaced certificates must be revoked")
	}
	succeeds(t, "cert revoke app n1")
	succeeds(t, "cert renew")
	refuses(t, "cert renew app", "--new-key")
	if s := statuses(t, ""); s["operator/app.crt"] != "revoked" || s["n1/peer.crt"] != "revoked" || s["operator/root.crt"] != "valid" {
		t.Errorf("statuses %v", s)
	}
	if readText(t, "n1/ca.crl") != readText(t, "operator/ca.crl") {
		t.Error("the node has another list")
	}
}

// After a crash, a step has written its mark and some of the other files.
func TestInterruptedRotationCanBeRepeated(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init . n1=h n2=i")
	old := filesHere(t)
	for _, step := range []string{"trust", "reissue", "retire"} {
		line := "cert rotate " + step + " --skip-check"
		before := filesHere(t)
		succeeds(t, line)
		after := filesHere(t)
		for _, path := range slices.Sorted(maps.Keys(before)) {
			// A key is written before its certificate.
			if after[path] == before[path] || strings.Contains(path, "rotation") || step == "reissue" && strings.HasSuffix(path, ".key") {
				continue
			}
			crashed := map[string]string{path: before[path], "operator/rotation/" + step: ""}
			for name, text := range before {
				if strings.Contains(name, "rotation") {
					crashed[name] = text
				}
			}
			putFiles(t, crashed)
			succeeds(t, line)
			if readText(t, path) == before[path] {
				t.Errorf("%s did not complete %s", step, path)
			}
			for _, name := range []string{"n1/server", "n2/peer", "operator/root"} {
				if _, err := textfile.KeyPair(name+".crt", name+".key"); err != nil {
					t.Errorf("%s without %s: %v", step, path, err)
				}
			}
		}
	}
	succeeds(t, "cert issue late")
	putFiles(t, map[string]string{"old.crt": old["operator/root.crt"]})
	for path, want := range map[string]bool{"operator/late.crt": true, "operator/root.crt": true, "old.crt": false} {
		if verifies(t, path, "n2/ca.crt", "", x509.ExtKeyUsageClientAuth) != want {
			t.Errorf("%s is trusted: %t", path, !want)
		}
	}
	oldKey, _, _ := strings.Cut(old["operator/ca.key"], "-----END")
	for path, text := range filesHere(t) {
		if strings.Contains(text, oldKey) {
			t.Errorf("%s has the key of the old CA", path)
		}
	}
}

func TestCertWorksOnTheDirectoriesOfOtherTools(t *testing.T) {
	t.Chdir(t.TempDir())
	succeeds(t, "init c n1=10.0.0.1")
	made := filesHere(t)
	caKey, _ := pem.Decode([]byte(made["c/operator/peer-ca.key"]))
	for dir, names := range map[string][4]string{
		"kubeadm": {"ca.crt", "ca.key", "peer.crt", "peer.key"}, "cfssl": {"ca.pem", "ca-key.pem", "peer.pem", "peer-key.pem"},
	} {
		for i, text := range []string{made["c/n1/peer-ca.crt"], string(pem.EncodeToMemory(caKey)), made["c/n1/peer.crt"], made["c/n1/peer.key"]} {
			putFiles(t, map[string]string{filepath.Join(dir, names[i]): "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")})
		}
		for _, command := range []string{"renew", "rotate trust --skip-check", "rotate reissue --skip-check", "rotate retire --skip-check", "issue app", "revoke app"} {
			succeeds(t, "cert --dir "+dir+" "+command)
		}
		if s := statuses(t, "--dir "+dir); !maps.Equal(s, map[string]string{names[0]: "valid", names[2]: "valid", "app.crt": "revoked"}) {
			t.Errorf("%s: statuses %v", dir, s)
		}
		if peer := filepath.Join(dir, names[2]); !verifies(t, peer, filepath.Join(dir, names[0]), "10.0.0.1", x509.ExtKeyUsageClientAuth) ||
			verifies(t, peer, "c/n1/peer-ca.crt", "", x509.ExtKeyUsageClientAuth) {
			t.Errorf("%s must have its names and usages, from the new CA", peer)
		}
	}
	putFiles(t, map[string]string{"secret/ca.crt": made["c/n1/ca.crt"], "secret/tls.crt": made["c/n1/server.crt"], "secret/tls.key": made["c/n1/server.key"]})
	if s := statuses(t, "--dir secret"); s["tls.crt"] != "valid" {
		t.Errorf("cert-manager: statuses %v", s)
	}
	refuses(t, "cert --dir secret renew", "is not beside it")
}
