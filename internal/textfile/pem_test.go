package textfile

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func contentOf(t *testing.T, path string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func fileWith(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestTLSFilesAsPeopleSaveThem(t *testing.T) {
	ca := certificates.NewAuthority(t)
	pair := ca.Issue(t, "node", nil)
	der := contentOf(t, ca.Revoke(t, pair))
	list := string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: []byte(der)}))
	parts := []string{contentOf(t, pair.Cert), contentOf(t, ca.File), contentOf(t, pair.Key), list, list}
	plain := strings.Join(parts, "")
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(plain)
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"plain": plain, "CRLF": strings.ReplaceAll(plain, "\n", "\r\n"), "CR": strings.ReplaceAll(plain, "\n", "\r"), "UTF-16": wide,
		"a BOM in each part": "\ufeff" + strings.Join(parts, "\ufeff"), "indented": strings.ReplaceAll("\n"+plain, "\n", "\n    "),
		"joined without line breaks": strings.ReplaceAll(plain, "-\n-", "--"), "with comments": strings.Join(parts, "\n# next\n"),
	} {
		path := fileWith(t, content)
		if loaded, err := KeyPair(path, path); err != nil || len(loaded.Certificate) != 2 {
			t.Errorf("%s: the pair: %v", name, err)
		}
		if lists, err := RevocationLists(path); len(lists) != 2 {
			t.Errorf("%s: %d lists, %v", name, len(lists), err)
		}
	}
	if lists, err := RevocationLists(fileWith(t, der)); len(lists) != 1 {
		t.Errorf("DER: %d lists, %v", len(lists), err)
	}
}

func TestErrorsOfTLSFilesNameTheirCause(t *testing.T) {
	pair := certificates.NewAuthority(t).Issue(t, "node", nil)
	cert, key := contentOf(t, pair.Cert), contentOf(t, pair.Key)
	block, _ := pem.Decode([]byte(cert))
	for _, c := range []struct{ cert, key, want string }{
		{"\n", key, "is empty"},
		{cert + cert[:100], key, "incomplete or damaged"},
		{cert + cert[:7], key, "incomplete or damaged"},
		{cert + cert[7:], key, "incomplete or damaged"},
		{key, cert, "holds a private key, but no certificate"},
		{cert, cert, "holds a certificate, but no private key"},
		{strings.ReplaceAll(cert, "CERTIFICATE", "CERTIFICATE REQUEST"), key, "holds a certificate request, but no certificate"},
		{string(block.Bytes), key, "convert it to PEM"},
		{strings.Repeat(cert, 20_000), key, "more than 8388608 bytes"},
		{"hello", key, "holds no certificate in PEM"},
		{cert, strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE"), "passphrase"},
		{cert, strings.Replace(key, "\n", "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1), "passphrase"},
	} {
		if _, err := KeyPair(fileWith(t, c.cert), fileWith(t, c.key)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	if _, err := KeyPair(pair.Cert, key); err == nil || strings.Contains(err.Error(), "BEGIN") {
		t.Errorf("a key given as its path: %v", err)
	}
}
