package past

import "github.com/hawser-kv/hawser/proto/adminpb"

// Provenance says whose audit records describe the changes. It is nil if the server is of release 0.8.0.
func (s *Source) Provenance() *adminpb.Provenance { return s.cluster.Provenance }

// OfTenant reports whether the keys are as a tenant sees them.
func (s *Source) OfTenant() bool { return s.cluster.OfTenant }
