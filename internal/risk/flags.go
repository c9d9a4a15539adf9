package risk

// Flag is the name of the command line flag that accepts a kind of risk.
type Flag string

// The flags, in alphabetical order. docs/reference/risks.md lists each.
const (
	// AcceptProxies accepts that a standalone proxy without a credential joins a member that protects its data.
	AcceptProxies Flag = "accept-proxies"

	// AdoptKeys accepts that the keys under a prefix become those of a new tenant.
	AdoptKeys Flag = "adopt-keys"

	// AllowAnonymous accepts that clients without a credential reach data that its source protects.
	AllowAnonymous Flag = "allow-anonymous"

	// AllowAuthBypass accepts that any client can become root on an old etcd while that is fenced.
	AllowAuthBypass Flag = "allow-auth-bypass"

	// AllowCorruptData accepts the data of an etcd that had a CORRUPT alarm.
	AllowCorruptData Flag = "allow-corrupt-data"

	// AllowDirectClients accepts that clients which still use a fenced etcd get outdated answers.
	AllowDirectClients Flag = "allow-direct-clients"

	// AllowEmptySpans accepts the loss of the keys of which no surviving directory has a replica.
	AllowEmptySpans Flag = "allow-empty-spans"

	// AllowEncryptedObjects accepts that encrypted Kubernetes objects are written unchecked.
	AllowEncryptedObjects Flag = "allow-encrypted-objects"

	// AllowExposedKeys accepts that users might read keys that they never had access to.
	AllowExposedKeys Flag = "allow-exposed-keys"

	// AllowFewerFailures accepts a placement that survives the loss of fewer nodes or zones.
	AllowFewerFailures Flag = "allow-fewer-failures"

	// AllowLessProtection accepts that a standalone proxy lacks a protection of the members, such as their audit log.
	AllowLessProtection Flag = "allow-less-protection"

	// AllowLostLeases accepts that leases end or cannot be renewed, which deletes their keys.
	AllowLostLeases Flag = "allow-lost-leases"

	// AllowLostWrites accepts the loss of writes that the surviving data shows, and that clients may have seen succeed.
	AllowLostWrites Flag = "allow-lost-writes"

	// AllowOldMeta accepts users, roles and leases from a member that had left the meta group.
	AllowOldMeta Flag = "allow-old-meta"

	// AllowPlaintext accepts a backup that is not encrypted, in a location whose newest one is.
	AllowPlaintext Flag = "allow-plaintext"

	// AllowRevisionJump accepts a jump of the revision that the default bump of a forced promotion may not cover.
	AllowRevisionJump Flag = "allow-revision-jump"

	// AllowSecondPrimary accepts that a recovered follower or fenced cluster takes writes, as another cluster may.
	AllowSecondPrimary Flag = "allow-second-primary"

	// AllowSharedCA accepts that whoever has the directory of one cluster can be root in another.
	AllowSharedCA Flag = "allow-shared-ca"

	// AllowSingleCopy accepts that all but one copy of the data are deleted.
	AllowSingleCopy Flag = "allow-single-copy"

	// Discard accepts the deletion of a copy that may have data which its source has lost.
	Discard Flag = "discard"

	// KeepNewest accepts that a recovery keeps every write, even if transactions are torn.
	KeepNewest Flag = "keep-newest"

	// ReplaceAuth accepts that a source's users and roles replace those of this cluster.
	ReplaceAuth Flag = "replace-auth"

	// TakeOver accepts that this cluster's backups replace another's as the ones that a restore takes.
	TakeOver Flag = "take-over"

	// Yes accepts the changes to live keys that a preview has shown.
	Yes Flag = "yes"
)
