package cli_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/memcluster"
)

// Each command runs as a user of its own, who starts without any right.
func TestTheACLsThatADenialSuggestsMakeTheCommandWork(t *testing.T) {
	commands := []string{
		"topic create fresh", "topic describe orders", "topic alter orders --config retention.ms=30d",
		"topic alter orders --partitions 2 --yes", "topic add-partitions orders 3 --yes", "topic delete fresh --yes",
		"produce orders", "consume orders --end", "consume orders --group billing --from earliest --count 1",
		"group describe billing", "group reset-offsets billing --topic orders:0 --to-earliest --execute",
		"group delete-offsets billing --topic orders:0", "group reset-offsets old --topic orders --to-latest --execute",
		"group delete old", "topic delete-records orders:0 --before 0 --yes",
		"config describe topic orders", "config set topic orders retention.ms=40d", "config describe broker 1",
		"config set cluster log.retention.ms=40d", "config list", "acl list", "user list", "user create bob",
		"acl add --principal User:bob --operation read --topic orders", "quota list",
		"quota set producer_byte_rate=1000 --user bob", "cluster voter list", "backup", "backup --list",
	}
	users := `username="admin" password="secret" user_admin="secret"`
	for i := range commands {
		users += fmt.Sprintf(` user_u%d="secret"`, i)
	}
	c := memcluster.Start(t, 1, memcluster.Props{
		"listener.security.protocol.map":       "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":           "PLAINTEXT",
		"sasl.enabled.mechanisms":              "PLAIN",
		"sasl.mechanism.inter.broker.protocol": "PLAIN",
		"authorizer.class.name":                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                          "User:admin;User:ANONYMOUS",
		"group.initial.rebalance.delay.ms":     "0",
		"ottla.tier.url":                       "s3://bucket",
		"ottla.backup.omit":                    "secrets",

		"listener.name.plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			"required " + users + ";",
	})
	runAs := func(user, line string) (text string, ok bool) {
		var stdout, stderr strings.Builder
		line += " -b n1:9092 -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.password=secret"
		code := cli.RunContext(t.Context(), command.Host{
			Args: strings.Fields(line + " -X sasl.username=" + user),
			In:   strings.NewReader("a line\n"),
			Out:  &stdout,
			Err:  &stderr,
			Dial: c.Net.Dialer(memcluster.ClientHost),
		})
		return stderr.String(), code == 0
	}
	administer := func(command string) {
		if text, ok := runAs("admin", command); !ok {
			t.Errorf("%s: %s", command, text)
		}
	}
	administer("topic create orders --partitions 1")

	suggestion := regexp.MustCompile("`ottla (acl add [^`]*)`")
	for i, command := range commands {
		user := fmt.Sprint("u", i)
		denial, _ := runAs(user, command)
		t.Logf("%s\n%s", command, denial)
		grants := suggestion.FindAllStringSubmatch(denial, -1)
		if len(grants) == 0 {
			t.Errorf("%s suggests no ACL", command)
		}
		for _, grant := range grants {
			administer(strings.Replace(grant[1], "User:NAME", "User:"+user, 1))
		}
		if text, ok := runAs(user, command); !ok {
			t.Errorf("%s still fails: %s", command, text)
		}
	}

	// With a part of the rights, the denial comes later: from a fetch, or from the group's coordinator.
	administer("acl add --principal User:u0 --operation write --topic orders")
	administer("acl add --principal User:u1 --operation read --topic orders")
	for _, partial := range []struct{ user, command, want string }{
		{"u0", "consume orders --from earliest --count 1", "needs the right read on topic orders"},
		{"u1", "consume orders --group billing --count 1", "needs the right read on group billing"},
	} {
		if text, _ := runAs(partial.user, partial.command); !strings.Contains(text, partial.want) {
			t.Errorf("%s: %q, want %q", partial.command, text, partial.want)
		}
	}

	if text, _ := runAs("alice", "topic list"); !strings.Contains(text, "wrong user name or password for alice") {
		t.Errorf("an unknown user gets %q", text)
	}
}
