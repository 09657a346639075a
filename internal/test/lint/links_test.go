package lint_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// notEmbedded lists the packages that must not be linked into a program that embeds a node.
const notEmbedded = `
connect/... streams/... internal/worker/... internal/sql/... internal/console/... internal/restproxy
internal/registry/... internal/data/schema/... internal/cli/... internal/host/... internal/sys/objstore/s3
internal/sys/objstore/gcs internal/sys/objstore/azure
`

// server lists the packages that a program must not link if it is only a client of a cluster.
const server = `
internal/storage internal/metadata/controller internal/metadata/quorum internal/metadata/link internal/broker internal/node
`

// linked returns the packages in list that one of pkgs links, directly or indirectly.
func linked(t *testing.T, list string, pkgs ...string) (extras []string) {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-deps"}, pkgs...)...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", cmd.Args, err)
	}
	for dep := range strings.FieldsSeq(string(out)) {
		if dir, ours := strings.CutPrefix(dep, module+"/"); ours && matches(list, dir) {
			extras = append(extras, dir)
		}
	}
	return extras
}

func TestEmbeddingLinksOnlyTheNode(t *testing.T) {
	t.Chdir(root)
	sources(t) // Go's test cache does not see what go list reads
	for _, pkg := range []string{module, module + "/ottlatest"} {
		if extras := linked(t, notEmbedded, pkg); len(extras) > 0 {
			t.Errorf("importing %s links %v; compose these in cmd/ottla instead", pkg, extras)
		}
	}
}

// TestEmbeddingLinksOnlyTheNode shows that package ottlatest does not link the registry.
func TestRegistrytestAddsOnlyTheRegistry(t *testing.T) {
	t.Chdir(root)
	sources(t) // Go's test cache does not see what go list reads
	extras := linked(t, notEmbedded, module+"/ottlatest/registrytest")
	if !slices.Contains(extras, "internal/registry") {
		t.Errorf("internal/registry is not among %v", extras)
	}
	for _, dir := range extras {
		if !matches("internal/registry/... internal/data/schema/...", dir) {
			t.Errorf("importing ottlatest/registrytest links %s", dir)
		}
	}
}

func TestClientsDoNotLinkTheServer(t *testing.T) {
	t.Chdir(root)
	sources(t) // Go's test cache does not see what go list reads
	clients := strings.Fields(`./internal/client/... ./internal/registry ./internal/sql/... ./internal/iceberg/...
		./internal/worker/... ./internal/console/... ./internal/restproxy ./connect/builtin ./streams/...
		./internal/cli/command ./internal/cli/recordcmd ./internal/cli/rest ./internal/cli/schemacmd
		./internal/cli/erasecmd/... ./internal/cli/sqlcmd ./internal/cli/standbycmd ./internal/cli/streamscmd`)
	if len(linked(t, server, clients...)) == 0 {
		return // go list is slow, so it runs for each client only to name the client that fails
	}
	for _, pkg := range clients {
		if extras := linked(t, server, pkg); len(extras) > 0 {
			t.Errorf("%s links %v; move the names that it needs to a lower package", pkg, extras)
		}
	}
}

// The ottla command links packages that embedders must not get. The link check must find them
// there, which shows that the check can fail.
func TestTheLinkCheckFindsExtrasInTheProgram(t *testing.T) {
	t.Chdir(root)
	sources(t) // Go's test cache does not see what go list reads
	extras := linked(t, notEmbedded, module+"/cmd/ottla")
	for _, want := range []string{"internal/cli", "internal/data/schema", "internal/sys/objstore/s3"} {
		if !slices.Contains(extras, want) {
			t.Errorf("%s is not among %v", want, extras)
		}
	}
}
