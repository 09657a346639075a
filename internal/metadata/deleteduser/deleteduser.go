// Package deleteduser remembers the SCRAM users that have been deleted. It is pure.
//
// ACLs, connectors and views refer to a user by name, and a name can be given to somebody else. So when a user loses
// the last credential, through any tool, the controller records two things for the name:
//
//   - How often it has been deleted. The signature of a connector's or view's owner has that count, so the work of a
//     deleted user does not run for a new user of the name.
//   - The allow ACLs that it has at that time. Ottla's commands create no user who would inherit such a leftover. An
//     ACL that is added after the deletion is meant for the new user, and is no leftover.
//
// The records are configs of a topic whose name is invalid (docs/formats/ottla.md), which other programs ignore.
package deleteduser

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// LeftoversOperation takes the names of users, and responds with a map from each name to its Leftovers.
const LeftoversOperation = "users.leftovers"

const (
	deletionsKey   = "ottla.deletions"
	leftoverPrefix = "ottla.acl." // followed by the ID of an ACL
)

func resource(principal string) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.DeletedUser, principal)
}

// Changed reports whether a delta has a record of this package.
func Changed(d *image.Delta) bool {
	for res := range d.Configs {
		if res.Kind() == pseudotopic.DeletedUser {
			return true
		}
	}
	return false
}

// Deletions returns how often the user of a principal, such as User:ann, has been deleted.
func Deletions(img *image.Image, principal string) int {
	n, _ := strconv.Atoi(img.Config(resource(principal))[deletionsKey]) // 0 without a record
	return n
}

// Delete returns the records for the deletion of the users of some principals.
func Delete(img *image.Image, principals []string) (recs []record.Metadata) {
	isDeleted := map[string]bool{}
	for _, principal := range principals {
		if len(resource(principal).Name) <= record.MaxString { // no ACL or signature can name a longer one
			isDeleted[principal] = true
			deletions := strconv.Itoa(Deletions(img, principal) + 1)
			recs = append(recs, resource(principal).Record(deletionsKey, &deletions))
		}
	}
	if len(recs) == 0 {
		return nil
	}
	for a := range img.ACLs() {
		if isDeleted[a.Principal] && acl.Permission(a.PermissionType) == acl.Allow {
			recs = append(recs, resource(a.Principal).Record(leftoverPrefix+a.ID.String(), new("")))
		}
	}
	return recs
}

// Leftovers returns the sorted allow ACLs, including memberships in roles, that a deleted user has left behind.
func Leftovers(img *image.Image, principal string) (all []acl.Binding) {
	for key := range img.Config(resource(principal)) {
		text, isLeftover := strings.CutPrefix(key, leftoverPrefix)
		id, err := model.ParseUUID(text)
		if a, exists := img.ACL(id); isLeftover && err == nil && exists {
			all = append(all, acl.FromRecord(a))
		}
	}
	slices.SortFunc(all, acl.Compare)
	return slices.Compact(all)
}

// Forget returns the record after which an ACL is no leftover, or nil if it is none.
func Forget(img *image.Image, a *record.AccessControlEntryRecord) []record.Metadata {
	key := leftoverPrefix + a.ID.String()
	if _, isLeftover := img.Config(resource(a.Principal))[key]; !isLeftover {
		return nil
	}
	return []record.Metadata{resource(a.Principal).Record(key, nil)}
}

// ForgetAll returns the records after which a principal has no leftovers, because a new user has inherited them.
func ForgetAll(img *image.Image, principal string) (recs []record.Metadata) {
	for _, key := range slices.Sorted(maps.Keys(img.Config(resource(principal)))) {
		if strings.HasPrefix(key, leftoverPrefix) {
			recs = append(recs, resource(principal).Record(key, nil))
		}
	}
	return recs
}
