package past

import "github.com/hawser-kv/hawser/internal/kube"

// emptying follows the deletions of namespaces through the changes. Kubernetes deletes a namespace's Pods first, and
// the other objects record that: a Job, for one, fails. So from the first deletion in such a namespace on, no write
// there leaves a version to go back to.
//
// It has the namespaces that are being deleted, by root and name, and says of each whether that point is reached.
type emptying map[kube.Root]map[string]bool

// judge takes the next change, and finds it mistaken if its namespace is being emptied.
func (e emptying) judge(c *Change) Verdict {
	if o, _ := kube.Recognize(c.Value); o.IsNamespace() && o.Deleting {
		root, _ := kube.RootOf(c.Key, &o)
		e.begin(root, o.Name)
		return Good
	}
	for root, namespaces := range e {
		address := root.AddressOf(c.Key)
		isEmptied, isDeleting := namespaces[address.Namespace]
		switch {
		case address.Resource == "namespaces": // It is gone, or an undo has stopped its deletion.
			delete(namespaces, address.Name)
		case isDeleting && (isEmptied || c.IsDeletion()):
			namespaces[address.Namespace] = true
			return Mistaken
		}
	}
	return Good
}

// begin records that a namespace is being deleted, unless that is known.
func (e emptying) begin(root kube.Root, name string) {
	if e[root] == nil {
		e[root] = map[string]bool{}
	}
	if _, known := e[root][name]; !known {
		e[root][name] = false
	}
}
