package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/iceberg"
)

const (
	// resourcePrefix starts the topic names under which ACLs refer to namespaces and tables.
	resourcePrefix   = "iceberg."
	maxResourceBytes = 249
	topicCharacters  = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
)

// A caller is who makes a request. The zero value may do everything.
type caller struct {
	users *httpauth.Users
	httpauth.Caller
}

func (c caller) unrestricted() bool { return c.users == nil }

// denied returns the permissions among needs that the cluster's ACLs do not give the caller.
func (c caller) denied(ctx context.Context, needs []httpauth.Permission) (map[httpauth.Permission]bool, error) {
	if c.unrestricted() {
		return nil, nil
	}
	denied, err := c.users.Denied(ctx, c.Caller, needs)
	if errors.Is(err, httpauth.ErrCredentials) {
		return nil, fail(errUnauthenticated, "Authentication failed: %s", err)
	}
	if err != nil {
		return nil, unavailable(fmt.Errorf("cannot check the credentials with the cluster: %w", err))
	}
	return denied, nil
}

func (c caller) require(ctx context.Context, needs ...httpauth.Permission) error {
	denied, err := c.denied(ctx, needs)
	for _, need := range needs {
		if denied[need] {
			return fail(errForbidden, "%s is not authorized: the request requires %s", c.Caller, need)
		}
	}
	return err
}

// onTopic returns the permission for an operation on a name. It replaces each character that a topic name cannot have
// with "_", and cuts a long name, so the tables "a b" and "a_b" share their ACLs.
func onTopic(operation kmsg.ACLOperation, name string) httpauth.Permission {
	name = strings.Map(func(r rune) rune {
		if strings.ContainsRune(topicCharacters, r) {
			return r
		}
		return '_'
	}, name)
	return httpauth.Permission{
		Level:     httpauth.TopicOperation,
		Topic:     name[:min(len(name), maxResourceBytes)],
		Operation: operation,
	}
}

// onNamespace ends the name with a dot, so that one prefixed ACL covers a namespace and its tables.
func onNamespace(operation kmsg.ACLOperation, namespace []string) httpauth.Permission {
	return onTopic(operation, resourcePrefix+strings.Join(namespace, ".")+".")
}

func onTable(operation kmsg.ACLOperation, id iceberg.Identifier) httpauth.Permission {
	return onTopic(operation, resourcePrefix+id.String())
}

func toAdminister() httpauth.Permission { return httpauth.Permission{Level: httpauth.AlterCluster} }

// toRead returns what it takes to read a table. One that holds topics is as readable as they are.
//
// Listing, changing, dropping and renaming a table need these permissions too. A rename also needs Delete on the old
// name and Create on the new name.
func toRead(id iceberg.Identifier, entry tableEntry) (needs []httpauth.Permission) {
	if len(entry.Topics) == 0 {
		return []httpauth.Permission{onTable(kmsg.ACLOperationRead, id)}
	}
	for _, name := range entry.Topics {
		needs = append(needs, onTopic(kmsg.ACLOperationRead, name))
	}
	return needs
}

// topicsOf adds the topics that sinks have written to a table to those that are known. Removing a sink's property
// does not remove its rows, so no topic is ever dropped.
func topicsOf(m *iceberg.Metadata, known []string) []string {
	topics := slices.Clone(known)
	for _, source := range sourcesOf(m) {
		topics = append(topics, source.Topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}
