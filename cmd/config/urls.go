package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// maxSocketPath is the longest path of a Unix socket that Linux takes.
const maxSocketPath = 107

// parseURLs reads a comma-separated list. Empty means none. Duplicates count
// once; the order is kept.
func parseURLs(text string) ([]url.URL, error) {
	if text == "" {
		return nil, nil
	}
	var urls []url.URL
	for _, s := range strings.Split(text, ",") {
		s = strings.TrimSpace(s)
		u, err := url.Parse(s)
		if err != nil {
			return nil, fmt.Errorf("%q is not of the form http://host:port: %w", s, errors.Unwrap(err))
		}
		if err := checkURL(s, u); err != nil {
			return nil, err
		}
		if !slices.Contains(urls, *u) {
			urls = append(urls, *u)
		}
	}
	return urls, nil
}

// checkURL checks a URL that was parsed from s.
func checkURL(s string, u *url.URL) error {
	if isSocket(*u) {
		return checkSocketURL(s, u)
	} else if u.Scheme != "http" && u.Scheme != "https" {
		return fmt.Errorf("%q is not of the form http://host:port", s)
	}
	_, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		return fmt.Errorf("%s: the address is not of the form host:port", s)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("%s: the port must be a number from 0 to 65535", s)
	}
	if u.Path != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil {
		return fmt.Errorf("%s: nothing may come before the host or after the port", s)
	}
	return nil
}

func checkSocketURL(s string, u *url.URL) error {
	_, path := ListenAddress(*u)
	switch {
	case path == "" || u.Opaque != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil:
		return fmt.Errorf("%s: a socket is of the form unix:///path, or unix://name in the working directory", s)
	case strings.HasSuffix(path, "/") || len(path) > maxSocketPath:
		return fmt.Errorf("%s: the path of a socket must name a file and have at most %d bytes", s, maxSocketPath)
	}
	return nil
}

func isSocket(u url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

// ListenAddress returns what a URL of a valid configuration means to net.Listen.
// A Unix socket's path is host and path, as in etcd.
func ListenAddress(u url.URL) (network, address string) {
	if isSocket(u) {
		return "unix", u.Host + u.Path
	}
	return "tcp", u.Host
}

// URLStrings returns the texts of some URLs, in their order.
func URLStrings(urls []url.URL) []string {
	texts := make([]string, len(urls))
	for i, u := range urls {
		texts[i] = u.String()
	}
	return texts
}

func formatURLs(urls []url.URL) string { return strings.Join(URLStrings(urls), ",") }

// SortedURLStrings is URLStrings in ascending order.
func SortedURLStrings(urls []url.URL) []string { return slices.Sorted(slices.Values(URLStrings(urls))) }

// canListen refuses names: what a name resolves to when the server starts is
// not what the operator can see in the configuration.
func canListen(u url.URL) error {
	if isSocket(u) {
		return nil
	}
	if host := u.Hostname(); host != "localhost" && host != "" && net.ParseIP(host) == nil {
		return fmt.Errorf("%s: listening needs an IP address or localhost, not a name", u.String())
	}
	return nil
}

func canAdvertise(u url.URL) error {
	if u.Hostname() == "" && !isSocket(u) {
		return fmt.Errorf("%s: the host is empty", u.String())
	}
	return nil
}

// firstWildcard returns the first URL that names all addresses of the machine:
// it can be listened on but not connected to from elsewhere.
func firstWildcard(urls []url.URL) *url.URL {
	for i, u := range urls {
		if isSocket(u) {
			continue
		}
		if ip := net.ParseIP(u.Hostname()); u.Hostname() == "" || ip != nil && ip.IsUnspecified() {
			return &urls[i]
		}
	}
	return nil
}
