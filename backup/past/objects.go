package past

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/kubeobject"
)

// This file has the rule for Kubernetes' objects, whose controllers act on the real world:
//
//   - An object that is gone, or is being deleted, comes back as it last was before its deletion began.
//   - A live object changes only as the API would let a user change it.
//   - No live object is deleted or replaced, except a controller's stand-in. The user gets the kubectl command.
//   - Nothing is assumed about an encrypted value.

// Command is a kubectl command for a live object that an undo leaves alone.
type Command struct {
	// Verb is "delete" or "edit".
	Verb string
	kube.Address
	// Reason says what the command is for.
	Reason string
}

// maxListed bounds the commands and the obstacles of a plan, unless it names all keys.
const maxListed = 20

// addObject plans a key that has an object of an API server, now or in the target. The target is nil if the key was absent.
func (m *merge) addObject(ctx context.Context, server *apiServer, k *keyStates, target *mvccpb.KeyValue) error {
	live, isLive := kube.Recognize(k.present.GetValue())
	old, wasObject := kube.Recognize(target.GetValue())
	isSame := wasObject && live.UID == old.UID
	if live.Encrypted || old.Encrypted {
		// Only the key's history shows that this is one object: it has not been deleted in between.
		isSame = wasObject && k.present.GetCreateRevision() <= target.ModRevision
	}
	keep := online.Step{Action: online.ActionKeep, Key: k.key}
	switch {
	case old.IsRemade():
		return nil
	case !isLive, isSame && (live.Deleting || m.only != nil), m.replaces(k.present, target):
		return m.addReturning(ctx, server, k, target)
	case live.IsDerived(), k.present.Lease != 0, !wasObject && live.Deleting: // Kubernetes looks after these.
		return nil
	case isSame:
		return m.addLive(ctx, server, k, target)
	case !wasObject && (live.HasController() || live.IsAutomatic()), live.GroupKind() == "Pod" && kube.IsStandIn(k.present.Value, target.GetValue()):
		return m.Add(keep, nil)
	case !wasObject:
		return m.leaveToKubectl(server, k.key, "delete", "it was created later")
	}
	return m.leaveToKubectl(server, k.key, "delete", "it was made anew; the earlier one can come back once it is gone")
}

// replaces reports whether a live object is a controller's own stand-in, and gives way to the original. One that only
// holds data does. The others may have begun to run, and give way only to an undo that has caused them.
func (m *merge) replaces(present, target *mvccpb.KeyValue) bool {
	if !kube.IsStandIn(present.Value, target.GetValue()) || kubeobject.NeedsCleanup(present.Value) {
		return false
	}
	standIn, _ := kube.Recognize(present.Value)
	isControllers := standIn.HasController() || standIn.IsAutomatic() && present.Version == 1
	switch standIn.GroupKind() {
	case "Secret", "ConfigMap", "ServiceAccount", "PersistentVolumeClaim":
		return isControllers
	}
	return isControllers && (m.opts.Resumes || m.only != nil)
}

// addLive plans the change of a live object to an earlier version of itself.
func (m *merge) addLive(ctx context.Context, server *apiServer, k *keyStates, target *mvccpb.KeyValue) error {
	address := server.addressOf(k.key)
	step := online.Step{Action: online.ActionChange, Key: k.key, Value: target.Value, Seen: k.present.ModRevision}
	if kube.EncryptionKey(target.Value) != "" || kube.EncryptionKey(k.present.Value) != "" {
		// These two have no status, binding or generation. The user has to accept the rest.
		if address.Resource != "secrets" && address.Resource != "configmaps" {
			return m.leaveToKubectl(server, k.key, "edit", "it is encrypted, so the change is unknown")
		}
		return m.hold(server, step, target.ModRevision, k.present.Value)
	}
	r := kubeobject.NewReversion(k.present.Value, target.Value, address.IsCustom())
	switch {
	case r == nil:
		return m.leaveToKubectl(server, k.key, "edit", "it is now stored in another version or encoding")
	case r.IsEmpty():
		return nil
	case address.IsCustom():
		if err := server.definitions.Restrict(ctx, r, address.Resource, target.ModRevision); err != nil {
			return err
		}
	}
	if fixed := r.Fixed(); len(fixed) > 0 {
		return m.leaveToKubectl(server, k.key, "edit", "taking this back may be forbidden, or erase volumes: "+strings.Join(fixed, ", "))
	}
	var err error
	if step.Value, err = r.Value(); err != nil {
		return fmt.Errorf("key %.200q: %w", k.key, err)
	}
	return m.Add(step, k.present.Value)
}

// leaveToKubectl leaves a live object alone, and records the command for it.
func (m *merge) leaveToKubectl(server *apiServer, key []byte, verb, reason string) error {
	address := server.addressOf(key)
	if address.Name != "" && (m.opts.NamesAll || len(m.Commands) < maxListed) {
		m.Commands = append(m.Commands, Command{verb, address, reason})
	}
	return m.Add(online.Step{Action: online.NeedsKubectl, Key: key}, nil)
}

// addReturning plans to bring back the object of which the target is a version.
func (m *merge) addReturning(ctx context.Context, server *apiServer, k *keyStates, target *mvccpb.KeyValue) error {
	step := online.Step{Action: online.ActionChange, Key: k.key, Value: m.lastVersion(ctx, k.key, target.Value), Lease: target.Lease, Seen: k.present.GetModRevision()}
	if m.err != nil {
		return m.err
	}
	if k.present == nil {
		step.Action = online.ActionCreate
	}
	return m.hold(server, step, target.ModRevision, k.present.GetValue())
}

// lastVersion returns the last version of an object from before its deletion began, or the emptying of its namespace,
// given an earlier one. An encrypted object does not show when that was, and so stays at the revision that the user
// has chosen. It may set m.err.
func (m *merge) lastVersion(ctx context.Context, key, value []byte) []byte {
	object, _ := kube.Recognize(value)
	// A repair takes back what the end of a deletion has done to a namespace or a definition that had come back.
	if object.UID == "" || m.only != nil && (object.IsNamespace() || object.IsDefinition()) {
		return value
	}
	if m.puts == nil {
		window := ChangesOptions{After: max(m.opts.To, m.opts.Deletion.Began-1), UpTo: m.until()}
		m.puts = newCursor(&m.cursors, m.s.changesByKey(ctx, window, emptying{}.judge))
	}
	for put := seek(m.puts, key); put != nil; put = seek(m.puts, key) {
		if later, _ := kube.Recognize(put.Value); put.verdict == Good && later.UID == object.UID && !later.Deleting {
			value = bytes.Clone(put.Value)
		}
		m.puts.advance()
	}
	return value
}

// isUnchanged reports whether two values are one object, which at most Kubernetes itself has written in between.
func isUnchanged(server *apiServer, key, a, b []byte) bool {
	if server == nil {
		return false
	}
	r := kubeobject.NewReversion(a, b, server.addressOf(key).IsCustom())
	return r != nil && r.IsEmpty()
}

// isOwnedBy reports whether one of an object's owners has one of some UIDs.
func isOwnedBy(o *kube.Object, uids map[string]bool) bool {
	return slices.ContainsFunc(o.Owners, func(owner kube.Owner) bool { return uids[owner.UID] })
}

// isLasting reports whether a key has an object that neither expires nor ends with an owner.
func isLasting(kv *mvccpb.KeyValue) bool {
	o, isObject := kube.Recognize(kv.GetValue())
	return isObject && kv.Lease == 0 && len(o.Owners) == 0
}
