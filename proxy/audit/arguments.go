package audit

import (
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// shownText names the string and bytes fields that a record may show. Any other may be a value
// or a secret, also in a call that is added later.
var shownText = map[protoreflect.Name]bool{
	"name": true, "user": true, "users": true, "read_only_users": true, "role": true, "key": true, "range_end": true, "prefix": true,
	"id": true, "version": true, "peerURLs": true, "backup_url": true, "backup_recipients": true, "endpoints": true,
	"require": true, "forbid": true, "leader": true, "set": true, "remove": true,
}

const (
	// maxArgumentBytes bounds the arguments of a line. It has space for a key and a range end.
	maxArgumentBytes = 11 << 10
	// fieldBytes is the most that a field takes beside its name and text.
	fieldBytes = 32
)

// arguments returns the fields of a request that are safe to show, under their protobuf names.
func arguments(m proto.Message) map[string]any {
	w := argumentWriter{left: maxArgumentBytes}
	fields := w.message(m.ProtoReflect())
	if w.left < 0 {
		fields["truncated"] = true
	}
	return fields
}

// argumentWriter converts fields until no bytes are left.
type argumentWriter struct{ left int }

func (w *argumentWriter) message(m protoreflect.Message) map[string]any {
	out := map[string]any{}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		isText := f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind
		// The zero of an enum has a meaning, such as the permission READ.
		isSet := m.Has(f) || f.Kind() == protoreflect.EnumKind && !f.IsList() && !f.HasPresence()
		if !isSet || f.IsMap() || isText && !shownText[f.Name()] || w.left < 0 {
			continue
		}
		if !f.IsList() {
			if v := w.value(f, m.Get(f)); v != nil {
				out[string(f.Name())] = v
			}
			continue
		}
		values := []any{}
		for list, j := m.Get(f).List(), 0; j < list.Len() && w.left >= 0; j++ {
			if v := w.value(f, list.Get(j)); v != nil {
				values = append(values, v)
			}
		}
		out[string(f.Name())] = values
	}
	return out
}

// value converts one value of a field. It returns nil if that is empty or does not fit.
func (w *argumentWriter) value(f protoreflect.FieldDescriptor, v protoreflect.Value) any {
	if w.left -= fieldBytes + len(f.Name()); w.left < 0 {
		return nil
	}
	if f.Message() != nil {
		if fields := w.message(v.Message()); len(fields) > 0 {
			return fields
		}
		return nil
	}
	out := scalar(f, v)
	if s, ok := out.(string); ok {
		if w.left -= jsonBytes(s); w.left < 0 {
			return nil
		}
	}
	return out
}

func scalar(f protoreflect.FieldDescriptor, v protoreflect.Value) any {
	name := string(f.Name())
	isID := strings.HasSuffix(name, "ID") || strings.HasSuffix(name, "node_id") || name == "lease"
	switch x := v.Interface().(type) {
	case []byte:
		return KeyText(x)
	case string:
		return nameText(redact(name, x))
	case protoreflect.EnumNumber:
		if known := f.Enum().Values().ByNumber(x); known != nil {
			return string(known.Name())
		}
	case float32, float64:
		return fmt.Sprint(x) // JSON has no NaN
	case int64:
		if isID {
			return id(x)
		}
	case uint64:
		if isID {
			return id(x)
		}
	}
	return v.Interface()
}

// plainEndpoint matches an address without a user, a path or a query.
var plainEndpoint = regexp.MustCompile(`^(https?://)?([\w.-]+|\[[\w:.%]+\]):[0-9]{1,5}/?$`)

// redact hides a secret that was given by mistake. Such a request is rejected, but recorded.
func redact(field, text string) string {
	switch at := strings.LastIndexByte(text, '@'); {
	case field == "peerURLs" && at >= 0:
		return "redacted" + text[at:]
	case field == "endpoints" && !plainEndpoint.MatchString(text),
		field == "backup_url" && (&placementpb.Settings{BackupUrl: &text}).BackupPolicy().Check() != nil,
		field == "backup_recipients" && (&placementpb.Settings{BackupRecipients: &text}).BackupPolicy().Check() != nil:
		return "redacted"
	}
	return text
}
