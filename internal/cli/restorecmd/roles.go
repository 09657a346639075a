package restorecmd

import (
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// ignoredRoles returns a loss if the new cluster has ACLs for roles, but would not apply them. The old cluster may have
// enabled roles in its nodes' properties, which a backup does not have.
func ignoredRoles(restored *image.Image, node *config.Config) []string {
	authorizer, hasAuthorizer := node.Authorizer()
	clusterWide := restored.Config(image.ConfigResource{Type: image.BrokerConfig})
	if !hasAuthorizer || config.ACLGroupsEnabled(clusterWide, authorizer.Groups) {
		return nil
	}
	for rule := range restored.ACLs() {
		if _, isForRole := acl.GroupName(rule.Principal); isForRole {
			return []string{"the rights of roles, if the old cluster applied them: run " + admin.EnableRoles().String()}
		}
	}
	return nil
}

// warnOfIgnoredACLs gives the error of the node's start before the restore, which can take hours.
func (c *restoreCommand) warnOfIgnoredACLs(restored *image.Image) {
	for range restored.ACLs() {
		if err := c.request.Settings.CheckAuthorizer("the backup has ACLs"); err != nil {
			c.Warn("the node will not start: %v", err)
		}
		return
	}
}
