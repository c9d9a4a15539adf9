package config

func (c *Config) riskOptions() []option {
	return []option{
		boolOption("allow-corrupt-data", "import the data directory of an etcd that had a CORRUPT alarm", &c.AllowCorruptData),
		boolOption("keep-newest", "with --force-new-cluster, keep every write of this member, even if transactions are torn", &c.Force.KeepNewest),
		boolOption("allow-lost-writes", "with --force-new-cluster, accept the loss of writes that clients may have seen succeed", &c.Force.AllowLostWrites),
		boolOption("allow-empty-spans", "with --force-new-cluster, lose the keys of which this member has no replica", &c.Force.AllowEmptySpans),
		boolOption("allow-old-meta", "with --force-new-cluster, take users, roles and leases from a member that had left the meta group",
			&c.Force.AllowOldMeta),
		boolOption("allow-second-primary", "with --force-new-cluster, make a follower or a fenced cluster accept writes", &c.Force.AllowSecondPrimary),
	}
}
