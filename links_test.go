package ottla_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// notEmbedded lists the packages that must not be linked into a program that embeds a node, using
// the same patterns as layers. Some of these packages do not exist yet.
const notEmbedded = `
connect/... streams/... internal/worker/... internal/sql/... internal/console/...
internal/registry/... internal/data/schema/... internal/cli/... internal/sys/objstore/s3
`

// linkedExtras returns the packages of notEmbedded that pkg links, directly or indirectly.
func linkedExtras(t *testing.T, pkg string) (extras []string) {
	t.Helper()
	cmd := exec.Command("go", "list", "-deps", pkg)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", cmd.Args, err)
	}
	for dep := range strings.FieldsSeq(string(out)) {
		if dir, ours := strings.CutPrefix(dep, module+"/"); ours && matches(notEmbedded, dir) {
			extras = append(extras, dir)
		}
	}
	return extras
}

func TestEmbeddingLinksOnlyTheNode(t *testing.T) {
	for _, pkg := range []string{module, module + "/ottlatest"} {
		if extras := linkedExtras(t, pkg); len(extras) > 0 {
			t.Errorf("importing %s links %v; compose these in cmd/ottla instead", pkg, extras)
		}
	}
}

// The ottla command links packages that embedders must not get. The link check must find them
// there, which shows that the check can fail.
func TestTheLinkCheckFindsExtrasInTheProgram(t *testing.T) {
	extras := linkedExtras(t, module+"/cmd/ottla")
	for _, want := range []string{"internal/cli", "internal/data/schema", "internal/sys/objstore/s3"} {
		if !slices.Contains(extras, want) {
			t.Errorf("%s is not among %v", want, extras)
		}
	}
}
