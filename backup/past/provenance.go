package past

import "github.com/hawser-kv/hawser/proto/adminpb"

// Provenance says whose audit records describe the changes.
func (s *Source) Provenance() *adminpb.Provenance { return s.cluster.Provenance }
