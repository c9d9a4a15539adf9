package kubeobject

// NeedsCleanup reports whether something outside the store depends on an orderly deletion of an object: it is a claim
// with a volume, or any other object with finalizers.
func NeedsCleanup(value []byte) bool {
	v := versionOf(value)
	if v.GroupKind() == "PersistentVolumeClaim" {
		return at(v.tree, "spec.volumeName") != nil
	}
	return at(v.tree, "metadata.finalizers") != nil
}
