package health

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/security/acl"
)

func TestDoctorListsWhoHasKeptASecretTopic(t *testing.T) {
	read := func(user, name string, pattern acl.Pattern) acl.Binding {
		return acl.Binding{
			Type: acl.Topic, Name: name, Pattern: pattern, Principal: "User:" + user, Host: acl.Wildcard,
			Operation: acl.Read, Permission: acl.Allow,
		}
	}
	found := keptSecretAccess([]string{"configs"}, []acl.Binding{
		read("analyst", "*", acl.Literal),
		read("narrow", "configs", acl.Literal),
		read("kept", "*", acl.Literal), read("kept", "configs", acl.Literal),
		read("dr", "*", acl.Literal), read("dr", "configs", acl.Literal), read("dr", "configs", acl.Prefixed),
	})
	if len(found) != 1 || !strings.Contains(found[0].What, "topics, User:kept may read") {
		t.Errorf("got %v", found)
	}
}
