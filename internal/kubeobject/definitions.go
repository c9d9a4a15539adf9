package kubeobject

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/kube"
)

const definitionsFolder = "apiextensions.k8s.io/customresourcedefinitions/"

// definition is a CustomResourceDefinition.
type definition struct {
	Metadata metadata
	Spec     struct {
		Scope string
		Names struct{ Kind string }
		// Validation is how the API server stores a schema that all versions share.
		Validation validation
		Versions   []struct {
			Name   string
			Schema validation
		}
	}
	Status struct{ StoredVersions []string }

	// modified is the revision of its last write.
	modified int64
	// isHidden means that it is encrypted or malformed, or that the user may not read it.
	isHidden bool
}

type validation struct{ OpenAPIV3Schema map[string]any }

func parseDefinition(value []byte) *definition {
	d := new(definition)
	d.isHidden = !decode(value, d)
	return d
}

// schemaOf returns the schema of an object's version, and reports whether the definition has that version.
func (d *definition) schemaOf(o *kube.Object) (map[string]any, bool) {
	for _, v := range d.Spec.Versions {
		if v.Name != versionName(o) {
			continue
		} else if v.Schema.OpenAPIV3Schema != nil {
			return v.Schema.OpenAPIV3Schema, true
		}
		return d.Spec.Validation.OpenAPIV3Schema, true
	}
	return nil, false
}

func versionName(o *kube.Object) string { return strings.TrimPrefix(o.APIVersion, o.Group()+"/") }

// objection says why the API server could not read an object under a definition, which is nil if it is gone.
// It is empty if the server can. A version that is not among the stored ones may be dropped at any time.
func (d *definition) objection(o *kube.Object) string {
	switch {
	case d == nil || d.Metadata.DeletionTimestamp != "":
		return "is deleted. Select it too, or install it again"
	case o.Encrypted:
		return ""
	case d.isHidden:
		return "cannot be read, so it may no longer have their version"
	case d.Spec.Names.Kind != o.Kind || (d.Spec.Scope == "Namespaced") != (o.Namespace != ""):
		return "now has another kind or scope"
	}
	_, isDefined := d.schemaOf(o)
	if !isDefined || !slices.Contains(d.Status.StoredVersions, versionName(o)) {
		return fmt.Sprintf("no longer stores version %q. Add that to its spec.versions and status.storedVersions first", versionName(o))
	}
	return ""
}

// Definitions reads the live CustomResourceDefinitions of one API server, each once.
type Definitions struct {
	kv   Reader
	root kube.Root
	live map[string]*definition
}

// NewDefinitions returns those under a root.
func NewDefinitions(kv Reader, root kube.Root) *Definitions {
	return &Definitions{kv, root, map[string]*definition{}}
}

// get returns nil if there is no definition with a name.
func (ds *Definitions) get(ctx context.Context, name string) (*definition, error) {
	if d, known := ds.live[name]; known {
		return d, nil
	}
	d, err := ds.read(ctx, name, 0)
	if err == nil {
		ds.live[name] = d
	}
	return d, err
}

// read is get at a revision, which is 0 for the present. A compacted definition is hidden.
func (ds *Definitions) read(ctx context.Context, name string, revision int64) (*definition, error) {
	found, err := ds.kv.Range(ctx, &pb.RangeRequest{Key: []byte(string(ds.root) + definitionsFolder + name), Revision: revision})
	switch {
	case IsDenied(err) || errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted):
		return &definition{isHidden: true}, nil
	case err != nil || len(found.Kvs) == 0:
		return nil, err
	}
	d := parseDefinition(found.Kvs[0].Value)
	d.modified = found.Kvs[0].ModRevision
	return d, nil
}

// Restrict makes the fields of a custom resource's reversion fixed, unless its definition surely accepts the change:
// the schema is as it was at the revision in which the earlier version was written, and has no transition rule for
// what changes.
func (ds *Definitions) Restrict(ctx context.Context, r *Reversion, name string, written int64) error {
	now, err := ds.get(ctx, name)
	if err != nil || now == nil || len(r.fields[mutable]) == 0 {
		return err
	}
	then := now
	if now.modified > written {
		if then, err = ds.read(ctx, name, written); err != nil {
			return err
		}
	}
	schema, _ := now.schemaOf(&r.live.Object)
	accepts := then != nil && !then.isHidden && !hasTransitionRule(schema, r.live.tree, r.earlier.tree)
	if accepts {
		earlierSchema, _ := then.schemaOf(&r.live.Object)
		accepts = reflect.DeepEqual(schema, earlierSchema)
	}
	if !accepts {
		r.fields[fixed], r.fields[mutable] = r.fields[mutable], nil
	}
	return nil
}

// hasTransitionRule reports whether a schema has a validation rule that may compare two values, or parts of them
// that differ.
func hasTransitionRule(schema any, a, b any) bool {
	if reflect.DeepEqual(a, b) {
		return false
	}
	for _, keyword := range []string{"x-kubernetes-validations", "items", "additionalProperties"} {
		if strings.Contains(fmt.Sprint(at(schema, keyword)), "oldSelf") {
			return true
		}
	}
	properties, _ := at(schema, "properties").(map[string]any)
	fieldsA, _ := a.(map[string]any)
	fieldsB, _ := b.(map[string]any)
	for name, property := range properties {
		isOwnStatus := name == "status" && fieldsA["metadata"] != nil
		if !isOwnStatus && hasTransitionRule(property, fieldsA[name], fieldsB[name]) {
			return true
		}
	}
	return false
}
