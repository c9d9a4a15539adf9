package kube

import (
	"bytes"
	"strings"
)

// Root is the prefix of an API server's keys, which ends with a slash. An object's key is the root, its resource's
// directory, its namespace if it has one, and its name.
type Root string

// DefaultRoot is that of an API server without --etcd-prefix.
const DefaultRoot Root = "/registry/"

// RootOfPrefix returns the root of an API server with an --etcd-prefix.
func RootOfPrefix(prefix string) Root {
	return Root(strings.TrimSuffix("/"+strings.Trim(prefix, "/"), "/") + "/")
}

// Namespace returns the key of a namespace.
func (r Root) Namespace(name string) []byte { return []byte(string(r) + "namespaces/" + name) }

// Directory returns the start of a key up to the slash after its resource, or nil if the key has none. The
// directories of custom resources and of Services have two levels, of which the first is the API group or "services".
func (r Root) Directory(key []byte) []byte {
	rest, ok := bytes.CutPrefix(key, []byte(r))
	first, rest, found := bytes.Cut(rest, []byte("/"))
	if found && (bytes.Contains(first, []byte(".")) || string(first) == "services") {
		_, rest, found = bytes.Cut(rest, []byte("/"))
	}
	if !ok || !found {
		return nil
	}
	return key[:len(key)-len(rest)]
}

// RootOf returns the root of a stored object. It reports false if the key is not one that the API server gives it.
func RootOf(key []byte, o *Object) (Root, bool) {
	tail := "/" + o.Name
	if o.Namespace != "" {
		tail = "/" + o.Namespace + tail
	}
	directory, ok := strings.CutSuffix(string(key), tail)
	if !ok {
		return "", false
	}
	root := directory[:strings.LastIndexByte(directory, '/')+1]
	for _, level := range []string{o.Group(), "services"} {
		if outer, nested := strings.CutSuffix(root, "/"+level+"/"); nested && level != "" {
			return Root(outer + "/"), true
		}
	}
	return Root(root), root != ""
}
