package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

// discardingCommands returns the commands that discard the only copy of records. Each function leaves one such record,
// with the value "late".
func discardingCommands() map[string]func(regions) {
	return map[string]func(regions){
		"standby failover dr --execute": func(r regions) { r.copyLate("orders") },
		"standby failback dr --execute": func(r regions) {
			r.B.AwaitCheckpoint("dr")
			r.Cut(true)
			r.must("produce orders"+east, "late")
			r.must(failover+west, "")
			r.Cut(false)
		},
		"standby resync dr --execute": func(r regions) {
			r.loseTail(func() { r.must("produce orders"+east, "late") })
			r.Cut(false)
			bubble.Elapse(time.Minute)
		},
	}
}

func TestDiscardedRecordsAreSavedUnlessTheUserDeclines(t *testing.T) {
	for line, prepare := range discardingCommands() {
		for flag, wantFiles := range map[string]int{"": 1, " --no-save": 0} {
			t.Run(line+flag, func(t *testing.T) {
				inRegions(t, func(t *testing.T, r regions) {
					r.follow()
					prepare(r)
					r.must(line+flag+west, "")
					files, _ := filepath.Glob(filepath.Join(r.dir, "*.json*"))
					if len(files) != wantFiles {
						t.Fatalf("got the files %q, want %d", files, wantFiles)
					}
					for _, name := range files {
						text, _ := os.ReadFile(name)
						info, _ := os.Stat(name)
						hasRecord := strings.Count(string(text), "\n") == 1 && strings.Contains(string(text), `"late"`)
						if !hasRecord || info.Mode() != 0o600 {
							t.Errorf("%s has the mode %v and %q", name, info.Mode(), text)
						}
					}
				})
			})
		}
	}
}

func TestAPromotionThatWidensRightsNeedsAChoice(t *testing.T) {
	const (
		read  = "acl add --principal User:bob --operation read --topic orders"
		write = "acl add --principal User:bob --operation write --topic orders"
	)
	for name, prepare := range map[string]func(regions){
		"a denial for a role": func(r regions) {
			r.must(read+east, "")
			r.must("acl add --deny --principal RedpandaRole:interns --operation read --topic orders"+east, "")
		},
		"a denial of all writes": func(r regions) {
			r.must(write+east, "")
			r.must("acl add --deny --principal User:* --operation write --topic orders"+east, "")
		},
		"a revoked ACL that both clusters had": func(r regions) {
			r.must(read+west, "")
			r.must(read+east, "")
			bubble.Elapse(2 * time.Minute)
			r.must("acl remove --principal User:bob --operation read --topic orders --yes"+east, "")
		},
		"no authorizer": func(r regions) {
			r.must(read+east, "")
			r.B.Stop(r.B.Nodes...)
			delete(r.B.Props, "authorizer.class.name")
			delete(r.B.Props, "super.users")
			r.B.Start(r.B.Nodes...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			props := memcluster.Props{
				"authorizer.class.name": config.StandardAuthorizer, "super.users": "User:ANONYMOUS",
			}
			inEmptyRegions(t, 1, props, func(_ *testing.T, r regions) {
				r.must("topic create orders"+east, "")
				settle()
				r.follow()
				prepare(r)
				bubble.Elapse(2 * time.Minute)
				r.expect("standby promote dr --execute"+west, 3, "--accept-rights")
				r.Cut(true)
				r.expect(failover+west, 3, "--accept-rights")
				r.must(failover+" --accept-rights"+west, "")
			})
		})
	}
}
