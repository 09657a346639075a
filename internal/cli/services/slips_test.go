package services_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// A slip is a mistaken change to the topic orders, to broker 1 or to the cluster.
type slip struct {
	name   string
	of     string // "topic", "broker" or "cluster"
	before string // an override of the same resource, as key=value
	change string // key=value, or a key to remove
	want   string // in the finding; "" if there must be none

	notInFile    bool // a file cannot make the change, or does not know the previous value
	notInConsole bool // the console has no form for a name that the broker does not list
}

func slips() []slip {
	const expires = "can delete the records beyond the new retention"
	const compacts = "can delete all but the last record of each key"
	const unclean = "lets a replica that is out of sync become the leader"
	const fewer = "lets fewer replicas acknowledge a record"
	const unsynced = "turns off the fsync before each acknowledgement"
	return []slip{
		{
			name: "typo", of: "cluster", change: "log.retension.ms=1", want: "did you mean log.retention.ms?",
			notInConsole: true,
		},
		{
			name: "name of a topic", of: "broker", change: "retention.ms=1", want: "did you mean log.retention.ms?",
			notInConsole: true,
		},
		{
			name: "name of a broker", of: "topic", change: "log.retention.ms=1", want: "did you mean retention.ms?",
			notInConsole: true,
		},
		{name: "no effect", of: "cluster", change: "num.io.threads=9", want: "has no effect", notInFile: true},
		{name: "time", of: "topic", change: "retention.ms=86400000", want: expires},
		{name: "size", of: "topic", change: "retention.bytes=10000000000", want: expires},
		{name: "default time", of: "cluster", change: "log.retention.ms=86400000", want: expires},
		{name: "default size", of: "broker", change: "log.retention.bytes=10000000000", want: expires},
		{name: "wrong unit", of: "cluster", change: "log.retention.ms=30", want: "keeps only 30 ms of records"},
		{name: "override removed", of: "topic", before: "retention.ms=-1", change: "retention.ms", want: expires},
		{
			name: "default removed", of: "cluster", before: "log.retention.ms=-1", change: "log.retention.ms",
			want: expires, notInFile: true,
		},
		{name: "to compact", of: "topic", change: "cleanup.policy=compact", want: compacts},
		{name: "default to compact", of: "cluster", change: "log.cleanup.policy=compact", want: compacts},
		{
			name: "to delete", of: "topic", before: "cleanup.policy=compact", change: "cleanup.policy=delete",
			want: expires,
		},
		{name: "large segments", of: "topic", change: "retention.bytes=2000000", want: "by a whole segment of 1 GiB"},
		{name: "unclean", of: "topic", change: "unclean.leader.election.enable=true", want: unclean},
		{name: "default unclean", of: "cluster", change: "unclean.leader.election.enable=true", want: unclean},
		{
			name: "fewer replicas", of: "topic", before: "min.insync.replicas=2", change: "min.insync.replicas=1",
			want: fewer,
		},
		{name: "no fsync", of: "cluster", change: "log.flush.interval.messages=1000", want: unsynced},
		{
			name: "no backups", of: "cluster", before: "ottla.backup.interval.ms=3600000",
			change: "ottla.backup.interval.ms=0", want: "can end the backups",
		},
		{
			name: "no backup of a topic", of: "topic", before: "ottla.backup.enable=true",
			change: "ottla.backup.enable=false", want: "out of the backups",
		},
		{name: "longer", of: "topic", change: "retention.ms=-1"},
		{name: "longer default", of: "cluster", change: "log.retention.ms=2592000000"},
		{name: "shorter override removed", of: "topic", before: "retention.ms=86400000", change: "retention.ms"},
	}
}

// A way makes a slip, and returns what the user is shown.
type way func(t *testing.T, s slip) (shown string)

func TestEveryWayOfChangingAConfigHasTheSameFinding(t *testing.T) {
	ways := map[string]way{
		"file": byFile, "command": byCommand, "script": byScript, "apply": byApply, "console": byConsole,
	}
	for _, s := range slips() {
		for name, makeSlip := range ways {
			if name == "file" && (s.notInFile || s.of == "topic") || name == "console" && s.notInConsole {
				continue
			}
			t.Run(s.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				shown := makeSlip(t, s)
				if !strings.Contains(shown, s.want) {
					t.Errorf("%q is missing in:\n%s", s.want, shown)
				}
				for _, sign := range []string{"warn", "risk:", "note:", "deletes data"} {
					if s.want == "" && strings.Contains(strings.ToLower(shown), sign) {
						t.Errorf("a harmless change has a finding:\n%s", shown)
					}
				}
			})
		}
	}
}

func runAs(program string, args ...string) (stdout, stderr string, code int) {
	var out, errs bytes.Buffer
	code = cli.Run(command.Host{Program: program, Args: args, In: strings.NewReader(""), Out: &out, Err: &errs})
	return out.String(), errs.String(), code
}

func (s slip) entity() []string {
	return map[string][]string{"topic": {"topic", "orders"}, "broker": {"broker", "1"}, "cluster": {"cluster"}}[s.of]
}

// cluster returns the address of a new cluster in the state before the slip.
func (s slip) cluster(t *testing.T) string {
	t.Helper()
	at := ottlatest.NewCluster(t, ottlatest.Property("log.flush.interval.messages", "1")).Bootstrap()[0]
	must := func(args ...string) string {
		stdout, stderr, code := runAs("", append(args, "-b", at)...)
		if code != 0 {
			t.Fatalf("%v: %s", args, stderr)
		}
		return stdout
	}
	must("topic", "create", "orders")
	if key, _, isSet := strings.Cut(s.before, "="); isSet {
		must(append(append([]string{"config", "set"}, s.entity()...), s.before)...)
		wait.For(t, "the broker has the override", func() error {
			if listed := must("config", "list", s.of); !strings.Contains(listed, key) {
				return fmt.Errorf("only %s", listed)
			}
			return nil
		})
	}
	return at
}

// warned returns stderr, after checking that a finding has neither reached stdout nor failed the command.
func (s slip) warned(t *testing.T, program string, args ...string) string {
	t.Helper()
	stdout, stderr, code := runAs(program, args...)
	isRejectedByBroker := s.of == "topic" && strings.HasPrefix(s.want, "did you mean")
	if (code != 0) != isRejectedByBroker || s.want != "" && strings.Contains(stdout, s.want) {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	return stderr
}

func writeTemp(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func byFile(t *testing.T, s slip) string {
	return s.warned(t, "", "config", "validate", writeTemp(t, "server.properties", strings.Join([]string{
		"process.roles=broker", "node.id=2", "listeners=PLAINTEXT://127.0.0.1:9092",
		"controller.listener.names=CONTROLLER", "controller.quorum.voters=1@127.0.0.1:9093",
		"log.dirs=" + t.TempDir(), "ottla.tier.url=file://" + t.TempDir(), s.change,
	}, "\n")))
}

func byCommand(t *testing.T, s slip) string {
	verb := "delete"
	if strings.Contains(s.change, "=") {
		verb = "set"
	}
	return s.warned(t, "", append(append([]string{"config", verb}, s.entity()...), s.change, "-b", s.cluster(t))...)
}

func byScript(t *testing.T, s slip) string {
	option := "--delete-config"
	if strings.Contains(s.change, "=") {
		option = "--add-config"
	}
	entity := map[string]string{"topic": "--topic=orders", "broker": "--broker=1", "cluster": "--broker-defaults"}[s.of]
	return s.warned(t, "kafka-configs.sh", "--bootstrap-server", s.cluster(t), "--alter", entity, option, s.change)
}

func byApply(t *testing.T, s slip) string {
	configs := "{}"
	if key, value, isSet := strings.Cut(s.change, "="); isSet {
		configs = fmt.Sprintf("{%s: %s}", key, value)
	}
	resource := map[string]string{
		"topic": "topics: [{name: orders", "broker": "brokers: [{id: 1", "cluster": "brokers: [{id: default",
	}[s.of]
	stdout, stderr, _ := runAs("", "apply", writeTemp(t, "cluster.yaml", resource+", config: "+configs+"}]"),
		"-b", s.cluster(t))
	return stdout + stderr
}

func byConsole(t *testing.T, s slip) string {
	key, value, isSet := strings.Cut(s.change, "=")
	fields := []string{"value", value, "scope", map[string]string{"broker": "Broker", "cluster": "Cluster"}[s.of]}
	if !isSet {
		fields = append(fields, "remove", "on")
	}
	path := "/brokers/1/configs/"
	if s.of == "topic" {
		path = "/topics/orders/configs/"
	}
	preview := consoletest.New(t, []string{s.cluster(t)}, web.Config{}).Post(path+key, fields...)
	return preview.Has("Nothing changes until you confirm").Text
}
