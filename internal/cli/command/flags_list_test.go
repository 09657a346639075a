package command

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestAListFlagTakesADistinguishedNameWhole(t *testing.T) {
	for text, want := range map[string]string{
		"User:a,User:b":                        "User:a | User:b",
		"a,b":                                  "a | b",
		"env=prod,team=data":                   "env=prod | team=data",
		"cn=admins,cn=users":                   "cn=admins | cn=users",
		"User:CN=a,User:CN=b":                  "User:CN=a | User:CN=b",
		"User:CN=a,b":                          "User:CN=a | b",
		`"User:Doe, Jo",User:b`:                "User:Doe, Jo | User:b",
		`"User:CN=a,O=x"`:                      "User:CN=a,O=x",
		"Group:CN=Data,OU=Groups,DC=example":   "Group:CN=Data,OU=Groups,DC=example",
		"Group:cn=admins,cn=groups":            "Group:cn=admins,cn=groups",
		"User:a,User:CN=b, O=x,Group:CN=c,O=y": "User:a | User:CN=b, O=x | Group:CN=c,O=y",
		"eng,cn=a,cn=groups,dc=example,ops":    "eng | cn=a,cn=groups,dc=example | ops",
		`User:CN=Doe\, Jo,O=x\\,User:b`:        `User:CN=Doe\, Jo,O=x\\ | User:b`,
		`User:CN="Doe, Jo",O=x`:                `User:CN="Doe, Jo",O=x`,
		"User:1.2.840.113549.1.9.1=#16,CN=a":   "User:1.2.840.113549.1.9.1=#16,CN=a",
	} {
		cmd := new(cobra.Command)
		cmd.Flags().StringSlice("list", []string{"default"}, "")
		AcceptDistinguishedNames(cmd)
		err := cmd.ParseFlags([]string{"--list", text, "--list", "last"})
		if got := strings.Join(flagValues(cmd, "list"), " | "); err != nil || got != want+" | last" {
			t.Errorf("%s: got %s, %v", text, got, err)
		}
	}
}
