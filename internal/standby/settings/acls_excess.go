package settings

import (
	"slices"

	"ottla.dev/ottla/internal/security/acl"
)

// Some of the source's restrictions cannot follow it to the standby, so a promotion would give clients a right that the
// source denies or has revoked. This file finds these cases, and the promotion is refused until the user has removed or
// accepted them. A failover cannot ask the source, so each run leaves what is needed in the inventory.

const (
	// stoppedKind has the source's denials that are not copied, because they look like the stop of producers for a
	// switch-over. They may as well protect an archive for ever.
	stoppedKind kind = aclKind + ".stopped"
	// restrictedKind has aclKind if the source had ACLs for the standby's topics in the last run.
	restrictedKind kind = "restricted"
)

// noteRestrictions records whether the source has ACLs for the standby, and which of them stop writes.
func (r *run) noteRestrictions(want, stops []acl.Binding) {
	replace(r.inventory, stoppedKind, aclItems(stops))
	r.inventory.remove(restrictedKind, aclKind)
	if len(want)+len(stops) > 0 {
		r.inventory.add(restrictedKind, aclKind)
	}
}

// excessRights returns a sentence for each way in which the promotion of some topics lets clients do what the source
// does not. local has this cluster's ACLs.
func (r *run) excessRights(topics []string, local []acl.Binding) (excess []string) {
	if r.Standby.NoACLs || len(topics) == 0 { // with --no-acls, the user manages this cluster's ACLs
		return nil
	}
	if r.Authorizer == nil {
		if r.inventory.has(restrictedKind, aclKind) {
			return []string{"the source has ACLs, but this cluster has no authorizer; set authorizer.class.name"}
		}
		return nil
	}
	topics = slices.Sorted(slices.Values(topics))
	for _, b := range local {
		switch {
		case b.Type == acl.Topic && !appliesToAny(b, topics):
		case isDenial(b) && !isForUser(b) && !r.inventory.has(aclKind+own, aclItem(b)):
			excess = append(excess, "this denial has no effect here, so deny the same to each member: "+b.String())
		case !isDenial(b) && r.inventory.has(aclKind+orphaned, aclItem(b)):
			excess = append(excess, "the source has revoked this ACL, so remove it here too: "+b.String())
		}
	}
	exists := setOf(local)
	for _, topic := range append(topics, acl.Wildcard) {
		if stop := stopOf(topic); r.inventory.has(stoppedKind, aclItem(stop)) && !exists[stop] {
			excess = append(excess, "this denial is not copied, so add it here unless it only stops the source's "+
				"producers for the move: "+stop.String())
		}
	}
	return excess
}

// stopOf returns the ACL of a topic for which stopsWrites is true.
func stopOf(topic string) acl.Binding {
	return acl.Binding{
		Type: acl.Topic, Name: topic, Pattern: acl.Literal,
		Principal: acl.Everyone, Host: acl.Wildcard, Operation: acl.Write, Permission: acl.Deny,
	}
}
