package s3server

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// weedVariable names the binary of SeaweedFS.
const weedVariable = "HAWSER_WEED"

// Start runs SeaweedFS. It skips the test unless HAWSER_WEED names the binary.
func Start(t testing.TB) *Server {
	t.Helper()
	weed := os.Getenv(weedVariable)
	if weed == "" {
		t.Skip("it needs SeaweedFS: run `make s3`")
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "s3.json")
	const identity = `{"name": %q, "credentials": [{"accessKey": %[1]q, "secretKey": %q}], "actions": [%s]}`
	identities := fmt.Sprintf(identity, AccessKey, SecretKey, `"Admin", "Read", "List", "Write"`) + "," + fmt.Sprintf(identity, ReadOnlyKey, SecretKey, `"Read", "List"`)
	if err := os.WriteFile(config, []byte(`{"identities": [`+identities+`]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{
		"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=256", "-volume.max=64", "-volume.minFreeSpace=64MiB", "-filer",
		"-s3", "-s3.config=" + config, "-s3.port.iceberg=0", "-s3.iam=false",
	}
	addresses := make(map[string]string)
	services := []string{"master", "volume", "filer", "s3"}
	for _, service := range services {
		for _, flag := range []string{service + ".port", service + ".port.grpc"} {
			addresses[flag] = ports.Loopback(t)
			args = append(args, "-"+flag+"="+strings.TrimPrefix(addresses[flag], "127.0.0.1:"))
		}
	}
	output, err := os.Create(filepath.Join(dir, "weed.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd := exec.Command(weed, append(args, "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock")...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output, output
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir, "AWS_EC2_METADATA_DISABLED=true"}
	process, err := child.Supervise(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		process.Kill()
		for _, service := range services { // No flag moves these sockets.
			_ = os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%s.sock", service, strings.TrimPrefix(addresses[service+".port.grpc"], "127.0.0.1:")))
		}
	})

	// A write to the filer creates the bucket. The first write to the gateway takes some seconds.
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	succeeds := func(url string) bool {
		request, _ := http.NewRequest(http.MethodPut, url, strings.NewReader("ready"))
		if strings.Contains(url, addresses["s3.port"]) {
			request.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
			keys := aws.Credentials{AccessKeyID: AccessKey, SecretAccessKey: SecretKey}
			if err := v4.NewSigner().SignHTTP(t.Context(), keys, request, "UNSIGNED-PAYLOAD", "s3", "us-east-1", time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		response, err := client.Do(request)
		return err == nil && response.Body.Close() == nil && response.StatusCode < 300
	}
	for ticks, limit := time.Tick(100*time.Millisecond), time.Now().Add(3*time.Minute); ; <-ticks {
		if succeeds("http://"+addresses["filer.port"]+"/buckets/"+Bucket+"/ready") && succeeds("http://"+addresses["s3.port"]+"/"+Bucket+"/ready") {
			break
		} else if time.Now().After(limit) {
			text, _ := os.ReadFile(output.Name())
			t.Fatalf("SeaweedFS did not start:\n%s", text[max(len(text)-4000, 0):])
		}
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 32, DisableCompression: true}
	t.Cleanup(transport.CloseIdleConnections)
	return serve(t, &httputil.ReverseProxy{
		// The Host header stays, because it is signed.
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", addresses["s3.port"] },
		Transport: transport, ErrorLog: log.New(io.Discard, "", 0),
	})
}
