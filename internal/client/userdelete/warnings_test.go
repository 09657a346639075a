package userdelete

import (
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/revoke"
)

func TestEachFactHasOneWarning(t *testing.T) {
	if got := new(Facts).Warnings(); len(got) > 0 {
		t.Errorf("a user on whom nothing depends has the warnings %q", got)
	}
	earlier := admin.Unanswered{Unsupported: []int32{2, 3}}
	for want, facts := range map[string]Facts{
		"the key that signs":            {User: "ottla-owner-key-abc"},
		"signed connector a, view b":    {signed: []string{"view b", "connector a"}},
		"j and 2 more; each stops":      {owned: strings.Split("abcdefghijkl", "")},
		"in the config of connector a":  {loggingIn: []string{"connector a"}},
		"2 delegation tokens for other": {requested: 2},
		"restart these brokers: 2,3":    {Sessions: admin.Sessions{Unanswered: earlier}},
		"cannot tell whether":           {Sessions: admin.Sessions{Unanswered: admin.Unanswered{Unknown: []int32{2}}}},
		"nodes log in to each other":    {Sessions: admin.Sessions{Use: revoke.Use{IsNodeLogin: true}}},
		"cannot tell which ACLs":        {unknown: []unknown{{"ACLs", errors.New("denied")}}},
	} {
		if got := facts.Warnings(); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want one warning with %q", got, want)
		}
	}
}
