package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"gopkg.in/ini.v1"
)

// maxSilence is how long a connection may transfer nothing.
const maxSilence = 30 * time.Second

// profile is the settings of one name in AWS's shared files. It is nil if they lack the name.
type profile map[string]string

func readProfile(name string) (p profile, _ error) {
	home, _ := os.UserHomeDir()
	for _, file := range []struct {
		variable, base string
		sections       []string
	}{
		{"AWS_CONFIG_FILE", "config", []string{name, "profile " + name}},
		{"AWS_SHARED_CREDENTIALS_FILE", "credentials", []string{name}},
	} {
		path := os.Getenv(file.variable)
		if path == "" && home != "" {
			path = filepath.Join(home, ".aws", file.base)
		}
		content, err := os.ReadFile(path)
		// A service often cannot enter its home directory.
		if errors.Is(err, fs.ErrNotExist) || err != nil && os.Getenv(file.variable) == "" {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", file.variable, err)
		}
		parsed, err := ini.LoadSources(ini.LoadOptions{AllowNestedValues: true}, content)
		if err != nil {
			return nil, fmt.Errorf("%s is not a valid AWS %s file", path, file.base) // err quotes a line.
		}
		for _, title := range file.sections {
			if section, err := parsed.GetSection(title); err == nil {
				if p == nil {
					p = make(profile)
				}
				for _, key := range section.Keys() {
					p[key.Name()] = key.Value()
				}
			}
		}
	}
	return p, nil
}

// configure creates the client.
func (s *store) configure() error {
	name := cmp.Or(os.Getenv("AWS_PROFILE"), "default")
	p, err := readProfile(name)
	if err != nil {
		return err
	} else if p == nil && name != "default" {
		return fmt.Errorf("AWS_PROFILE is %q, but AWS's shared files have no such profile", name)
	}
	// This package retries, because it must know about requests whose answer was lost.
	opts := &minio.Options{MaxRetries: 1, Region: cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), p["region"])}
	address := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), p["endpoint_url"])
	if address == "" && strings.HasPrefix(opts.Region, "cn-") {
		address = "https://s3." + opts.Region + ".amazonaws.com.cn"
	}
	endpoint, err := url.Parse(cmp.Or(address, "https://s3.amazonaws.com"))
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.Host == "" ||
		strings.ContainsAny(address, "@?#") || strings.Trim(endpoint.Path, "/") != "" {
		return errors.New("the S3 endpoint (AWS_ENDPOINT_URL) must have the form https://host or http://host:port, without credentials or a path")
	}
	s.endpoint, opts.Secure = endpoint.Scheme+"://"+endpoint.Host, endpoint.Scheme == "https"
	if opts.Region == "" && !strings.Contains(endpoint.Host, ".amazonaws.com") {
		opts.Region = "us-east-1" // Only Amazon is asked for the region of a bucket.
	}
	if text := os.Getenv("AWS_S3_FORCE_PATH_STYLE"); text != "" {
		path, err := strconv.ParseBool(text)
		if err != nil {
			return errors.New("AWS_S3_FORCE_PATH_STYLE must be true or false")
		}
		if opts.BucketLookup = minio.BucketLookupDNS; path {
			opts.BucketLookup = minio.BucketLookupPath
		}
	}
	if text := cmp.Or(os.Getenv("AWS_MAX_ATTEMPTS"), p["max_attempts"]); text != "" {
		if s.attempts, err = strconv.Atoi(text); err != nil || s.attempts < 1 {
			return errors.New("AWS_MAX_ATTEMPTS must be a number above zero")
		}
	}
	if opts.Transport, err = newTransport(cmp.Or(os.Getenv("AWS_CA_BUNDLE"), p["ca_bundle"])); err != nil {
		return err
	}
	if s.credentials, err = findCredentials(name, p, opts.Region); err != nil {
		return err
	}
	opts.Creds = s.credentials.cached()
	if s.client, err = minio.NewCore(endpoint.Host, opts); err != nil {
		return fmt.Errorf("the S3 endpoint (AWS_ENDPOINT_URL): %w", err)
	}
	s.client.SetS3EnableDualstack(false) // As in AWS's own clients; many private networks lack it.
	return nil
}

func newTransport(caFile string) (http.RoundTripper, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
		}
		if config.RootCAs, err = x509.SystemCertPool(); err != nil {
			config.RootCAs = x509.NewCertPool()
		}
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %s has no PEM certificate", caFile)
		}
	}
	dialer := &net.Dialer{Timeout: 10 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableCompression: true,
		MaxIdleConnsPerHost: readers, IdleConnTimeout: maxSilence / 2,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return impatientConn{conn}, nil
		},
	}, nil
}

// impatientConn fails after maxSilence, however long a transfer takes.
type impatientConn struct{ net.Conn }

func (c impatientConn) Read(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence)) // The read reports a closed connection.
	return c.Conn.Read(b)
}

func (c impatientConn) Write(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence))
	return c.Conn.Write(b)
}
