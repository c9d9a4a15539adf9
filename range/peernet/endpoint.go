package peernet

import (
	"errors"
	"fmt"
	"net"
	"net/url"
)

// endpoint is a parsed peer URL.
type endpoint struct {
	url              string
	network, address string // as net.Dial takes them
	secure           bool
}

// parseEndpoint parses a peer URL.
func parseEndpoint(text string) (endpoint, error) {
	u, err := url.Parse(text)
	if err != nil {
		return endpoint{}, err
	}
	switch u.Scheme {
	case "http", "https":
		if _, _, err := net.SplitHostPort(u.Host); err != nil {
			return endpoint{}, fmt.Errorf("peer URL %q must have the form %s://host:port", text, u.Scheme)
		}
		return endpoint{url: text, network: "tcp", address: u.Host, secure: u.Scheme == "https"}, nil
	case "unix":
		if u.Host+u.Path == "" {
			return endpoint{}, fmt.Errorf("peer URL %q must name a socket file", text)
		}
		return endpoint{url: text, network: "unix", address: u.Host + u.Path}, nil
	}
	return endpoint{}, fmt.Errorf("peer URL %q must begin with http://, https:// or unix://", text)
}

// CheckURLs returns an error unless a peer with these URLs can be dialled.
func CheckURLs(urls []string) error {
	_, err := parseEndpoints(urls)
	return err
}

func parseEndpoints(urls []string) ([]endpoint, error) {
	if len(urls) == 0 {
		return nil, errors.New("a member needs at least one peer URL")
	}
	endpoints := make([]endpoint, len(urls))
	for i, text := range urls {
		var err error
		if endpoints[i], err = parseEndpoint(text); err != nil {
			return nil, err
		}
	}
	return endpoints, nil
}
