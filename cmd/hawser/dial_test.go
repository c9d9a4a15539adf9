package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// serveAdminAt returns the address of a fake server. It has TLS with a certificate for the names, if there are any.
func serveAdminAt(t *testing.T, network, address string, ca *certificates.Authority, names ...string) net.Addr {
	l, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	var opts []grpc.ServerOption
	if len(names) > 0 {
		pair := ca.Issue(t, "server", func(c *x509.Certificate) { c.DNSNames = names })
		own, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		opts = append(opts, grpc.Creds(credentials.NewServerTLSFromCert(&own)))
	}
	s := grpc.NewServer(opts...)
	adminpb.RegisterAdminServer(s, newFakeAdmin())
	go func() { _ = s.Serve(l) }() // until Stop
	t.Cleanup(s.Stop)
	return l.Addr()
}

// fakeSRV answers the process's DNS queries from a table of ports on localhost.
func fakeSRV(t *testing.T, records map[string]net.Addr) {
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			var m dnsmessage.Message
			query := make([]byte, 4096)
			if n, err := server.Read(query); err != nil || m.Unpack(query[2:n]) != nil {
				return
			}
			m.Response, m.Authoritative, m.RCode = true, true, dnsmessage.RCodeNameError
			if name := m.Questions[0].Name; records[name.String()] != nil {
				m.RCode, m.Answers = dnsmessage.RCodeSuccess, []dnsmessage.Resource{{
					Header: dnsmessage.ResourceHeader{Name: name, Class: dnsmessage.ClassINET},
					Body:   &dnsmessage.SRVResource{Port: uint16(records[name.String()].(*net.TCPAddr).Port), Target: dnsmessage.MustNewName("localhost.")},
				}}
			} else if m.Questions[0].Type == dnsmessage.TypeA && name.String() == "localhost." {
				m.RCode, m.Answers = dnsmessage.RCodeSuccess, []dnsmessage.Resource{{
					Header: dnsmessage.ResourceHeader{Name: name, Class: dnsmessage.ClassINET}, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}},
				}}
			}
			answer, _ := m.Pack() // The resolver reports a bad answer.
			_, _ = server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
		}()
		return client, nil
	}}
}

func TestCommandsConnectAsEtcdctlDoes(t *testing.T) {
	ca := certificates.NewAuthority(t)
	dir, err := os.MkdirTemp("", "") // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	t.Chdir(dir)
	serveAdminAt(t, "unix", "plain", ca)
	serveAdminAt(t, "unix", "node:2379", ca, "node")
	plain, secure := serveAdminAt(t, "tcp", "127.0.0.1:0", ca), serveAdminAt(t, "tcp", "127.0.0.1:0", ca, "cluster.test")
	fakeSRV(t, map[string]net.Addr{"_etcd-client._tcp.cluster.test.": plain, "_etcd-client-ssl-b._tcp.cluster.test.": secure})
	words := strings.NewReplacer("ABSOLUTE", dir+"/plain", "PLAIN", plain.String(), "CA", ca.File, "KEY", ca.Issue(t, "user", nil).Key, "CLOSED", ports.Loopback(t), "_", " ")
	for line, want := range map[string]string{
		"--endpoints unix:plain":                    "",
		"--endpoints unix://plain":                  "",
		"--endpoints unix://ABSOLUTE":               "",
		"--endpoints unixs://node:2379 --cacert CA": "",
		"--endpoints unix://node:2379 --cacert CA":  "",
		"--endpoints unixs://node:2379":             "unknown authority",
		"--endpoints CLOSED,_http://PLAIN/v3,":      "",
		"-d cluster.test --endpoints CLOSED":        "",
		"-d other.test --endpoints CLOSED":          "--discovery-srv: ",

		"-d cluster.test --insecure-discovery=false --endpoints CLOSED":                 "refused",
		"-d cluster.test --insecure-discovery=false --discovery-srv-name b --cacert CA": "",
		"-d cluster.test --discovery-srv-name b --cacert CA":                            "valid for cluster.test",
		"--endpoints PLAIN --keepalive-time 2s --keepalive-timeout 6s":                  "",
		"--endpoints PLAIN --max-recv-bytes 1":                                          "larger than max",
		"--endpoints PLAIN --insecure-transport=false":                                  "TLS handshake",
		"--endpoints PLAIN --cacert KEY":                                                "holds a private key, but no certificate",
		"--endpoints PLAIN --cert KEY":                                                  "together",
	} {
		args := strings.Fields("range list --dial-timeout 1m " + line)
		for i := range args {
			args[i] = words.Replace(args[i])
		}
		if code, _, stderr := execute(t, "", args...); (code == 0) != (want == "") || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d: %s", line, code, stderr)
		}
	}
}

// A shell's <(...) can be read only once.
func TestTLSFilesMayBePipes(t *testing.T) {
	ca := certificates.NewAuthority(t)
	user := ca.Issue(t, "user", nil)
	args := []string{"range", "list", "--dial-timeout=1m", "--endpoints", ports.Loopback(t) + "," + serveAdminAt(t, "tcp", "127.0.0.1:0", ca, "node").String()}
	for flag, file := range map[string]string{"--cacert": ca.File, "--cert": user.Cert, "--key": user.Key} {
		content, _ := os.ReadFile(file)
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		_, _ = w.Write(content) // The command reports an empty file.
		w.Close()
		args = append(args, flag, fmt.Sprint("/dev/fd/", r.Fd()))
	}
	if code, _, stderr := execute(t, "", args...); code != 0 {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestAFailedConnectionNamesItsLikelyCause(t *testing.T) {
	ca := certificates.NewAuthority(t)
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	strict := httptest.NewUnstartedServer(nil)
	strict.EnableHTTP2, strict.TLS, strict.Config.ErrorLog = true, &tls.Config{ClientAuth: tls.RequireAnyClientCert}, log.New(io.Discard, "", 0)
	strict.StartTLS()
	defer strict.Close()
	for flags, want := range map[string]string{
		web.URL: "answers HTTP, but not gRPC",
		strict.URL + " --insecure-skip-tls-verify":                 "refuses the client's certificate",
		serveAdminAt(t, "tcp", "127.0.0.1:0", ca, "node").String(): "use https://",
	} {
		code, _, stderr := execute(t, "", strings.Fields("range list --dial-timeout 1m --endpoints "+flags)...)
		if code != exitNoAnswer || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d: %s", flags, code, stderr)
		}
	}
}

// echoingServer fails each command with the credentials that it has got.
type echoingServer struct {
	adminpb.UnimplementedAdminServer
	pb.UnimplementedAuthServer
}

func (echoingServer) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: r.Name + "/" + r.Password}, nil
}

func (echoingServer) ServerInfo(ctx context.Context, _ *adminpb.ServerInfoRequest) (*adminpb.ServerInfoResponse, error) {
	return nil, status.Errorf(codes.Unknown, "%v", metadata.ValueFromIncomingContext(ctx, "token"))
}

func TestCommandsLogInAsEtcdctlDoes(t *testing.T) {
	endpoint := listen(t, func(s *grpc.Server) {
		pb.RegisterAuthServer(s, echoingServer{})
		adminpb.RegisterAdminServer(s, echoingServer{})
	})
	for _, c := range []struct{ flags, environ, want, unread string }{
		{"", "", "[]", "typed\r\nrest"},
		{"--user a", "", "[a/typed]", "rest"},
		{"--user a:b:c", "ETCDCTL_PASSWORD=p", "[a/b:c]", "typed\r\nrest"},
		{"--user a", "ETCDCTL_PASSWORD=p", "[a/p]", "typed\r\nrest"},
		{"--user a:b --password p", "", "[a:b/p]", "typed\r\nrest"},
		{"", "ETCDCTL_USER=a:b ETCDCTL_PASSWORD=p", "[a:b/p]", "typed\r\nrest"},
		{"--user a", "ETCDCTL_AUTH_JWT_TOKEN=t", "[t]", "typed\r\nrest"},
	} {
		var out strings.Builder
		a := &app{stdin: strings.NewReader("typed\r\nrest"), stdout: &out, stderr: &out, environ: strings.Fields(c.environ)}
		a.run(strings.Fields("range list --dial-timeout 1m --endpoints " + endpoint + " " + c.flags))
		if unread, _ := io.ReadAll(a.stdin); !strings.Contains(out.String(), c.want) || string(unread) != c.unread {
			t.Errorf("%+v: %s; left %q", c, &out, unread)
		}
	}
}

// A process reads https_proxy only once, so the test has one of its own. The proxy would resolve the server's name.
func TestADeadProxyIsNamed(t *testing.T) {
	proxy := os.Getenv("HAWSER_TEST_DEAD_PROXY")
	if proxy == "" {
		proxy = ports.Loopback(t)
		again := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		again.Env = []string{"HAWSER_TEST_DEAD_PROXY=" + proxy, "https_proxy=http://user:SECRET@" + proxy}
		var out child.Log
		again.Stdout, again.Stderr = &out, &out
		if err := child.Run(again); err != nil {
			t.Errorf("%v: %s", err, &out)
		}
		return
	}
	code, _, stderr := execute(t, "", "range", "list", "--endpoints", "hawser.invalid:2379")
	if code != exitNoAnswer || !strings.Contains(stderr, "https_proxy leads through "+proxy) || strings.Contains(stderr, "SECRET") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}
