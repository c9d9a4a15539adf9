package inspect

import (
	"regexp"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// keyInMessage matches all from where a message quotes a key. Members of any release may have logged it.
var keyInMessage = regexp.MustCompile(`(?s)^(Range \d+ was split off|Range \d+|The quota|The rule \S+)(?: at |, which began at | of ).*`)

// WithoutKeys returns a copy whose events quote no key or prefix.
func WithoutKeys(resp *adminpb.ListEventsResponse) *adminpb.ListEventsResponse {
	resp = proto.CloneOf(resp)
	endings := map[string]string{split: ".", merge: " was merged into its left neighbour.", setting: " of a prefix was changed."}
	for _, e := range resp.Events {
		e.Message = keyInMessage.ReplaceAllString(e.Message, "${1}"+endings[e.Kind])
	}
	return resp
}
