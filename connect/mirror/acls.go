package mirror

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
)

// This file makes the ACLs of the remote topics follow the source.
//
// Say a remote topic has an ACL that its source lacks. If the mirror has copied the ACL, the source has revoked it, and
// it must be deleted. If an administrator of the target has created it, it must stay. The ACL does not show which, so
// the first task stores a digest of each ACL before it creates it, in a source offset of its own.

// aclsMember is the member of that offset's source partition, and of the offset itself.
const aclsMember = "acls"

// aclDigestBytes is short enough for tens of thousands of digests to fit into one record.
const aclDigestBytes = 9

// copiedACLs is the offset that lists the ACLs which the mirror has created.
type copiedACLs struct {
	// Digests are separated by spaces, because a member of an offset cannot be an array.
	Digests string `json:"acls"`
}

// An aclSync copies the ACLs of a flow. It belongs to one goroutine.
type aclSync struct {
	*flow
	task connect.SourceTask
	key  connect.SourcePartition
	// created has the digests in the offset, and isStored means that the offset exists.
	created  map[string]bool
	isStored bool
	// adopts means that the flow has run without storing digests, as Java's MirrorMaker does. The remote ACLs that
	// equal the source's are then taken for its copies.
	adopts bool
}

// loadACLSync reads the stored digests. hasRun means that the task has the offset of a partition.
func loadACLSync(ctx context.Context, f *flow, task connect.SourceTask, hasRun bool) (*aclSync, error) {
	s := &aclSync{flow: f, task: task, created: map[string]bool{}}
	// With the pattern of the remote names in the key, another replication policy leaves the earlier copies alone.
	s.key = connect.NewSourcePartition(map[string]any{"cluster": f.sourceAlias, aclsMember: f.remote("*")})
	var stored copiedACLs
	found, err := task.Offset(ctx, s.key, &stored)
	for d := range strings.FieldsSeq(stored.Digests) {
		s.created[d] = true
	}
	s.isStored = found
	s.adopts = hasRun && !found
	return s, err
}

// sync creates the missing ACLs of the remote topics, and deletes the copies of the ACLs that the source has revoked.
func (s *aclSync) sync(ctx context.Context) (problems []string, _ error) {
	from, err := s.listACLs(ctx, source)
	if errors.Is(err, admin.ErrNoAuthorizer) {
		return nil, nil
	}
	wanted := s.remoteACLs(from, s.selector(s.Config))
	if err != nil || len(wanted)+len(s.created) == 0 {
		return nil, err
	}
	existing, err := s.listACLs(ctx, target)
	if err != nil {
		return nil, err
	}
	// A topic that is no longer selected keeps its remote topic, and so the ACLs that the source still has.
	granted := s.remoteACLs(from, func(string) bool { return true })
	created := map[string]bool{}
	var revoked []acl.Binding
	for _, b := range existing {
		if d := aclDigest(b); s.created[d] || s.adopts && wanted[b] {
			created[d] = true
			if !granted[b] {
				revoked = append(revoked, b)
			}
		}
		delete(wanted, b)
	}
	missing := slices.SortedFunc(maps.Keys(wanted), acl.Compare)
	for _, b := range missing {
		created[aclDigest(b)] = true
	}
	if err := s.store(ctx, created); err != nil {
		return nil, err
	}
	if err := s.apply(ctx, missing, revoked); err != nil {
		return nil, err
	}
	created = maps.Clone(created)
	for _, b := range revoked {
		delete(created, aclDigest(b))
	}
	return nil, s.store(ctx, created)
}

// store commits the digests, if they have changed or were never stored.
func (s *aclSync) store(ctx context.Context, created map[string]bool) error {
	if s.isStored && maps.Equal(created, s.created) {
		return nil
	}
	offset := copiedACLs{Digests: strings.Join(slices.Sorted(maps.Keys(created)), " ")}
	s.task.Advance(connect.Position{Partition: s.key, Offset: offset})
	if err := s.task.Commit(ctx); err != nil {
		return fmt.Errorf("cannot store the list of the copied ACLs: %w", err)
	}
	s.created = created
	s.isStored = true
	s.adopts = false
	return nil
}

// apply changes the target's ACLs in an order in which a failure leaves no principal with a right that it has neither
// before nor after the change.
func (s *aclSync) apply(ctx context.Context, missing, revoked []acl.Binding) error {
	for _, step := range []struct {
		verb       string
		send       func(*admin.Client, context.Context, []acl.Binding) ([]acl.Binding, error)
		all        []acl.Binding
		permission acl.Permission
	}{
		{"delete", (*admin.Client).DeleteACLs, revoked, acl.Allow},
		{"create", (*admin.Client).CreateACLs, missing, acl.Deny},
		{"create", (*admin.Client).CreateACLs, missing, acl.Allow},
		{"delete", (*admin.Client).DeleteACLs, revoked, acl.Deny},
	} {
		isOther := func(b acl.Binding) bool { return b.Permission != step.permission }
		some := slices.DeleteFunc(slices.Clone(step.all), isOther)
		for chunk := range slices.Chunk(some, requestItems) {
			err := s.withAdmin(ctx, target, func(ctx context.Context, cl *kgo.Client) error {
				_, err := step.send(s.lister(cl), ctx, chunk)
				return err
			})
			if err != nil {
				return fmt.Errorf("cannot %s ACLs: %w", step.verb, err)
			}
		}
	}
	return nil
}

// listACLs returns the ACLs of a side's topics.
func (f *flow) listACLs(ctx context.Context, side string) (all []acl.Binding, _ error) {
	err := f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) (err error) {
		if all, err = f.lister(cl).ListACLs(ctx); err != nil {
			return fmt.Errorf("cannot read ACLs: %w", err)
		}
		return nil
	})
	return slices.DeleteFunc(all, func(b acl.Binding) bool { return b.Type != acl.Topic }), err
}

// remoteACLs returns the ACLs that the remote topics of the selected topics take from their source. Only MirrorMaker
// should write to a remote topic, so permission to write is left out.
func (p policy) remoteACLs(from []acl.Binding, selected func(topic string) bool) map[acl.Binding]bool {
	patterns := slices.DeleteFunc(slices.Clone(from), func(b acl.Binding) bool {
		return b.Permission != acl.Deny || b.Pattern == acl.Literal && b.Name != acl.Wildcard
	})
	remote := map[acl.Binding]bool{}
	for _, b := range from {
		allows := b.Permission == acl.Allow
		if b.Pattern != acl.Literal || !selected(b.Name) || allows && b.Operation == acl.Write {
			continue
		}
		if allows && b.Operation == acl.All {
			b.Operation = acl.Read
		}
		// A denial for a prefix or for all topics is not copied as such, because it would reach the target's own
		// topics. But it must limit a copied Allow as it does in the source.
		for _, denial := range patterns {
			if allows && limits(denial, b) {
				denial.Name = p.remote(b.Name)
				denial.Pattern = acl.Literal
				denial.Operation = b.Operation
				remote[denial] = true
			}
		}
		b.Name = p.remote(b.Name)
		remote[b] = true
	}
	return remote
}

// limits reports whether a denial for a prefix or for all topics makes an exception to an Allow for one topic.
func limits(denial, allow acl.Binding) bool {
	coversTopic := denial.Pattern == acl.Literal || strings.HasPrefix(allow.Name, denial.Name)
	coversOperation := denial.Operation == acl.All || denial.Operation == allow.Operation
	sharesPrincipal := denial.Principal == allow.Principal || denial.Principal == acl.Everyone ||
		allow.Principal == acl.Everyone
	return coversTopic && coversOperation && sharesPrincipal
}

// aclDigest identifies an ACL of a topic. Digests are stored, so the result must never change.
func aclDigest(b acl.Binding) string {
	text := fmt.Appendf(nil, "%q %d %q %q %d %d", b.Name, b.Pattern, b.Principal, b.Host, b.Operation, b.Permission)
	sum := sha256.Sum256(text)
	return base64.StdEncoding.EncodeToString(sum[:aclDigestBytes])
}
