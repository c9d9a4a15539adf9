package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// These files are in a plane's directory. One key serves TLS and signs the tokens of service accounts.
const (
	certificateFile = "apiserver.crt"
	keyFile         = "apiserver.key"
	tokenFile       = "tokens.csv"
	kubeconfigFile  = "kubeconfig"
)

const pollInterval = 200 * time.Millisecond

var errNotFound = errors.New("not found")

// object is a part of a request's body.
type object = map[string]any

// apiClient calls kube-apiserver as its administrator.
type apiClient struct {
	url, token string
	http       *http.Client
}

// newAPIClient writes new credentials to a directory, for a server that will listen on a loopback address.
func newAPIClient(dir, address string) (*apiClient, error) {
	certificate, key, err := selfSigned()
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	c := &apiClient{
		url: "https://" + address, token: rand.Text(),
		http: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}},
	}
	kubeconfig, err := json.Marshal(object{
		"apiVersion": "v1", "kind": "Config", "current-context": "benchmark",
		"clusters": []object{{"name": "benchmark", "cluster": object{"server": c.url, "certificate-authority-data": certificate}}},
		"users":    []object{{"name": "admin", "user": object{"token": c.token}}},
		"contexts": []object{{"name": "benchmark", "context": object{"cluster": "benchmark", "user": "admin"}}},
	})
	if err != nil {
		return nil, err
	}
	for name, content := range map[string][]byte{
		certificateFile: certificate, keyFile: key, kubeconfigFile: kubeconfig, tokenFile: []byte(c.token + ",admin,admin,system:masters\n"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// selfSigned returns a certificate for the loopback address and its key, as PEM.
func selfSigned() (certificate, key []byte, _ error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 1, 0),
		DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	if certificate, err = x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private); err != nil {
		return nil, nil, err
	}
	if key, err = x509.MarshalECPrivateKey(private); err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}), nil
}

// get decodes the JSON at a path into answer, unless that is nil.
func (c *apiClient) get(ctx context.Context, path string, answer any) error {
	text, err := c.call(ctx, http.MethodGet, path, "", nil)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// apply creates or changes the object at a path with a server-side apply, so it is safe to repeat.
func (c *apiClient) apply(ctx context.Context, path string, o object) error {
	body, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return await(ctx, path, func() error {
		_, err := c.call(ctx, http.MethodPatch, path+"?fieldManager=benchmark", "application/apply-patch+yaml", body)
		return err
	})
}

func (c *apiClient) call(ctx context.Context, method, path, contentType string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	if contentType != "" {
		request.Header.Set("Content-Type", contentType)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, fmt.Errorf("%s %s: %w", method, path, errNotFound)
	}
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %.300q", method, path, response.Status, text)
	}
	return text, err
}

// await calls check until it succeeds or ctx ends.
func await(ctx context.Context, what string, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		if cause := harness.Pause(ctx, pollInterval); cause != nil {
			return fmt.Errorf("waiting for %s (%v): %w", what, err, cause)
		}
	}
}
