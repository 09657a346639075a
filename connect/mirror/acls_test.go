package mirror

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// acls returns the cluster's ACLs of topics, sorted.
func (c *cluster) acls() string {
	var all []string
	filter := kadm.NewACLs().Topics().ResourcePatternType(kadm.ACLPatternAny).
		Allow().AllowHosts().Deny().DenyHosts().Operations(kadm.OpAny)
	for _, result := range must(c.DescribeACLs(c.t.Context(), filter))(c.t) {
		for _, acl := range result.Described {
			all = append(all, fmt.Sprint(acl.Name, " ", acl.Principal, " ", acl.Permission, " ", acl.Operation))
		}
	}
	slices.Sort(all)
	return fmt.Sprint(all)
}

func readOf(topic string, users ...string) *kadm.ACLBuilder {
	return kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).
		Allow(users...).AllowHosts("*").Operations(kadm.OpRead)
}

// The ACLs are for a topic that does not exist, so that they do not shut out the test's clients.
func TestRevocationsAndDenialsFollow(t *testing.T) {
	r := newRig(t)
	r.a.create("t", 1, nil)
	must(r.b.CreateACLs(t.Context(), readOf("a.orders", "User:both", "User:own")))(t)
	must(r.a.CreateACLs(t.Context(), readOf("orders", "User:both", "User:leaver", "User:stayer")))(t)
	config := r.config("Source", "topics=t,orders")
	r.Put("m", config)
	await(t, "User:leaver", r.b.acls)

	must(r.a.DeleteACLs(t.Context(), readOf("orders", "User:both", "User:leaver")))(t)
	denial := kadm.NewACLs().Topics("ord").ResourcePatternType(kadm.ACLPatternPrefixed).
		Deny("User:stayer", "User:stranger").Operations(kadm.OpAll)
	must(r.a.CreateACLs(t.Context(), denial))(t)
	r.Put("m", with(config, "sync.topic.acls.interval.seconds=1")) // this restarts the task
	await(t, "[a.orders User:both ALLOW READ a.orders User:own ALLOW READ "+
		"a.orders User:stayer ALLOW READ a.orders User:stayer DENY READ]", r.b.acls)
}
