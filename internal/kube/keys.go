package kube

import (
	"bytes"
	"cmp"
	"slices"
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

// irregularDirectories has the built-in resources whose directory is not their name.
var irregularDirectories = map[string]string{
	"endpoints": "services/endpoints/", "ingresses": "ingress/", "nodes": "minions/",
	"replicationcontrollers": "controllers/", "services": "services/specs/",
}

// DirectoryOfKind returns the directory of a built-in kind, without the root.
func DirectoryOfKind(kind string) string {
	resource := strings.ToLower(kind)
	switch {
	case kind == "Endpoints":
	case strings.HasSuffix(resource, "s"):
		resource += "es"
	case strings.HasSuffix(resource, "y"):
		resource = strings.TrimSuffix(resource, "y") + "ies"
	default:
		resource += "s"
	}
	return cmp.Or(irregularDirectories[resource], resource+"/")
}

// Address is how the API names an object.
type Address struct {
	// Resource is as kubectl takes it: "pods", or "widgets.example.com" if the directory names the group.
	Resource, Namespace, Name string
}

// AddressOf returns the address of the object at a key, which is known even if its value is encrypted.
// It is the zero value if the key lies in no resource's directory.
func (r Root) AddressOf(key []byte) Address {
	directory := string(r.Directory(key))
	if directory == "" {
		return Address{}
	}
	a := Address{Name: string(key[len(directory):])}
	if namespace, name, found := strings.Cut(a.Name, "/"); found {
		a.Namespace, a.Name = namespace, name
	}
	directory = directory[len(r):]
	levels := strings.Split(strings.TrimSuffix(directory, "/"), "/")
	slices.Reverse(levels)
	a.Resource = strings.Join(levels, ".")
	for resource, irregular := range irregularDirectories {
		if directory == irregular {
			a.Resource = resource
		}
	}
	return a
}

// IsCustom reports whether a CustomResourceDefinition defines the resource. Resource is then its name.
func (a Address) IsCustom() bool {
	_, group, _ := strings.Cut(a.Resource, ".")
	return group != "" && group != "apiextensions.k8s.io" && group != "apiregistration.k8s.io"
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
