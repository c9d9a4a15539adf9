package kubeobject

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/kube"
)

// Screen decides which of one API server's deleted objects can come back. The server must be able to read an object,
// its namespace and one of its owners must be alive or come back too, and it must harm no volume, Service or finished Job.
// What the user may not read counts as alive.
type Screen struct {
	present     present
	definitions *Definitions
	// trustsPlaintext accepts an object that is not encrypted, although all others of its resource are.
	trustsPlaintext bool
	// byPath and byUID have the objects that are to come back.
	byPath, byUID map[string]*candidate

	// alive, keyUses, finished and folders remember the answers of isAlive, useOf, hasFinished and foldersOf.
	alive    map[[2]string]bool
	keyUses  map[[2]string]keyUse
	finished map[kube.Owner]bool
	folders  map[string][]string
	// holders has the Service that holds each allocation after the undo. It is nil until a Service is screened.
	holders map[string]string
}

// candidate is an object that is to come back.
type candidate struct {
	kube.Object
	address       kube.Address
	folder        string
	encryptionKey string
	// written is a revision at which the object's value was stored.
	written int64
	// allocations are those of a Service.
	allocations []string
	// isUnfinished means that the object is a Job, or the Pod of one, and has work left.
	isUnfinished bool
	// definition is nil unless the object is one.
	definition *definition
	// claim is nil unless the object is a volume that Kubernetes erases without that claim.
	claim *claimRef

	decided  bool
	obstacle string
}

// NewScreen returns a Screen for the API server of some definitions.
func NewScreen(definitions *Definitions, trustsPlaintext bool) *Screen {
	return &Screen{
		present: present{kv: definitions.kv, root: string(definitions.root)}, definitions: definitions, trustsPlaintext: trustsPlaintext,
		byPath: map[string]*candidate{}, byUID: map[string]*candidate{},
		alive: map[[2]string]bool{}, keyUses: map[[2]string]keyUse{}, finished: map[kube.Owner]bool{}, folders: map[string][]string{},
	}
}

func (s *Screen) pathOf(key []byte) string { return strings.TrimPrefix(string(key), s.present.root) }

// Add takes an object that is to come back, and the revision in which it was written. It keeps neither slice.
func (s *Screen) Add(key, value []byte, written int64) {
	root := s.definitions.root
	c := &candidate{address: root.AddressOf(key), folder: s.pathOf(root.Directory(key)), encryptionKey: kube.EncryptionKey(value), written: written}
	c.Object, _ = kube.Recognize(value)
	if strings.HasPrefix(s.pathOf(key), definitionsFolder) {
		c.definition = parseDefinition(value)
	}
	var v volume
	if c.folder == volumesFolder && decode(value, &v) && v.Spec.PersistentVolumeReclaimPolicy != "Retain" {
		c.claim = v.Spec.ClaimRef
	}
	if c.folder == servicesFolder {
		c.allocations = allocationsOf(value)
	}
	if c.GroupKind() == "Job.batch" || c.jobOwner() != nil {
		c.isUnfinished = !isFinished(value)
	}
	s.byPath[s.pathOf(key)] = c
	s.byUID[c.UID] = c
}

// Obstacle returns a sentence that says why the object at a key cannot come back, or "" if it can. Call it once all
// objects are added.
func (s *Screen) Obstacle(ctx context.Context, key []byte) (string, error) {
	c := s.byPath[s.pathOf(key)]
	_, err := s.returns(ctx, c)
	return c.obstacle, err
}

// returns reports whether a candidate, which may be nil, comes back. Objects that own each other do.
func (s *Screen) returns(ctx context.Context, c *candidate) (bool, error) {
	if c == nil || c.decided {
		return c != nil && c.obstacle == "", nil
	}
	c.decided = true
	for _, check := range []func(context.Context, *candidate) (string, error){
		s.checkNamespace, s.checkDefinition, s.checkEncryption, s.checkOwners, s.checkClaim, s.checkJob,
		s.checkAllocations, // It is last, because it reserves them.
	} {
		var err error
		c.obstacle, err = check(ctx, c)
		if err != nil || c.obstacle != "" {
			return false, err
		}
	}
	return true, nil
}

func (s *Screen) checkNamespace(ctx context.Context, c *candidate) (string, error) {
	if c.address.Namespace == "" {
		return "", nil
	}
	path := "namespaces/" + c.address.Namespace
	if exists, err := s.exists(ctx, s.byPath[path], path, ""); exists || err != nil {
		return "", err
	}
	return fmt.Sprintf("The Namespace %q is deleted. Select it too.", c.address.Namespace), nil
}

func (s *Screen) checkDefinition(ctx context.Context, c *candidate) (string, error) {
	if !c.address.IsCustom() {
		return "", nil
	}
	d, err := s.definitions.get(ctx, c.address.Resource)
	if err != nil {
		return "", err
	}
	restored := s.byPath[definitionsFolder+c.address.Resource]
	returns, err := s.returns(ctx, restored)
	if returns {
		d = restored.definition
	}
	if objection := d.objection(&c.Object); objection != "" {
		return fmt.Sprintf("The CustomResourceDefinition %q %s.", c.address.Resource, objection), err
	}
	return "", err
}

func (s *Screen) checkOwners(ctx context.Context, c *candidate) (string, error) {
	for _, owner := range c.Owners {
		if exists, err := s.ownerExists(ctx, c.Namespace, owner); exists || err != nil {
			return "", err
		}
	}
	if len(c.Owners) == 0 {
		return "", nil
	}
	return fmt.Sprintf("Their owner, the %s %q, is deleted or was made anew, so the garbage collector would delete them again.", c.Owners[0].Kind, c.Owners[0].Name), nil
}

func (s *Screen) checkClaim(ctx context.Context, c *candidate) (string, error) {
	if c.claim == nil || c.claim.UID == "" {
		return "", nil
	}
	name := c.claim.Namespace + "/" + c.claim.Name
	if exists, err := s.exists(ctx, s.byUID[c.claim.UID], claimsFolder+name, c.claim.UID); exists || err != nil {
		return "", err
	}
	return fmt.Sprintf("The claim %q is deleted or was made anew, so Kubernetes would erase its volume.", name), nil
}

// ownerExists reports whether the owner of an object in a namespace is there after the undo. A reference names no
// resource, so the owner is sought in the folder of a built-in kind, and in all folders of its group.
func (s *Screen) ownerExists(ctx context.Context, namespace string, owner kube.Owner) (bool, error) {
	if returns, err := s.returns(ctx, s.byUID[owner.UID]); returns || err != nil {
		return returns, err
	}
	kind := kube.Object{APIVersion: owner.APIVersion}
	folders, err := s.foldersOf(ctx, kind.Group())
	if err != nil {
		return IsDenied(err), ignoreDenial(err)
	}
	for _, folder := range append([]string{kube.DirectoryOfKind(owner.Kind)}, folders...) {
		for _, path := range []string{folder + namespace + "/" + owner.Name, folder + owner.Name} {
			if alive, err := s.isAlive(ctx, path, owner.UID); alive || err != nil {
				return alive, err
			}
		}
	}
	// An aggregated API keeps its objects elsewhere.
	value, err := s.present.get(ctx, "apiregistration.k8s.io/apiservices/"+versionName(&kind)+"."+kind.Group())
	return at(versionOf(value).tree, "spec.service") != nil, ignoreDenial(err)
}

func ignoreDenial(err error) error {
	if IsDenied(err) {
		return nil
	}
	return err
}

// exists reports whether a candidate, which may be nil, comes back, or else whether isAlive.
func (s *Screen) exists(ctx context.Context, c *candidate, path, uid string) (bool, error) {
	if returns, err := s.returns(ctx, c); returns || err != nil {
		return returns, err
	}
	return s.isAlive(ctx, path, uid)
}

// isAlive reports whether a path may have an object whose deletion has not begun. uid is empty if any object will do.
func (s *Screen) isAlive(ctx context.Context, path, uid string) (bool, error) {
	question := [2]string{path, uid}
	if alive, known := s.alive[question]; known {
		return alive, nil
	}
	value, err := s.present.get(ctx, path)
	o, isObject := kube.Recognize(value)
	s.alive[question] = IsDenied(err) || o.Encrypted || isObject && !o.Deleting && (uid == "" || o.UID == uid)
	return s.alive[question], ignoreDenial(err)
}

// foldersOf lists the folders that are named after an API group, with one request for each.
func (s *Screen) foldersOf(ctx context.Context, group string) ([]string, error) {
	folders, known := s.folders[group]
	if known || !strings.Contains(group, ".") {
		return folders, nil
	}
	from := s.present.root + group + "/"
	for end := clientv3.GetPrefixRangeEnd(from); from < end; {
		page, err := s.present.kv.Range(ctx, &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(end), Limit: 1, KeysOnly: true})
		if err != nil {
			return nil, err
		} else if len(page.Kvs) == 0 {
			break
		}
		from = string(page.Kvs[0].Key) + "\x00"
		if directory := s.definitions.root.Directory(page.Kvs[0].Key); directory != nil {
			folders = append(folders, s.pathOf(directory))
			from = clientv3.GetPrefixRangeEnd(string(directory))
		}
	}
	s.folders[group] = folders
	return folders, nil
}
