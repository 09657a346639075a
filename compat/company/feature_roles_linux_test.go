package company_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

// roles checks that a role's rights and members last. In each check, one user replaces the other in the role.
func roles() feature {
	const (
		role  = "clerks"
		topic = "ledger"
	)
	member := "anna"
	outsider := "ben"
	expectWrite := func(c *cluster, user string, want error) {
		c.t.Helper()
		c.eventually(func() error {
			ctx, cancel := context.WithTimeout(c.t.Context(), wait.Limit)
			defer cancel()
			client := c.client(user, kgo.DisableIdempotentWrite()) // the outsider cannot get a producer ID
			defer client.Close()
			if err := client.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr(); !errors.Is(err, want) {
				return fmt.Errorf("a write of %s: got %w, want %w", user, err, want)
			}
			return nil
		})
	}
	expectRights := func(c *cluster) {
		c.t.Helper()
		expectWrite(c, member, nil)
		expectWrite(c, outsider, kerr.TopicAuthorizationFailed)
	}
	return feature{
		name: "roles",
		old: func(c *cluster) {
			c.run("topic", "create", topic)
			c.run("acl", "add", "--principal", "Group:"+role, "--operation", "write", "--topic", topic)
			c.createApp(member, "--consume", topic)
			c.createApp(outsider, "--consume", topic)
			c.run("config", "set", "cluster", "ottla.acl.groups.enable=true")
			c.run("role", "add", role, member)
			expectRights(c)
		},
		mixed: func(c *cluster, _ int) { expectRights(c) },
		check: func(c *cluster, _ stage) {
			expectRights(c)
			c.run("role", "remove", role, member)
			c.run("role", "add", role, outsider)
			member, outsider = outsider, member
			expectRights(c)
		},
	}
}
