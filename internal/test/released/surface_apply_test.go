package released_test

import (
	"os"
	"path/filepath"
)

// apply prints a change that deletes data, and a note.
func (p *product) apply() {
	p.must("topic create applied")
	file := filepath.Join(p.t.TempDir(), "cluster.yaml")
	const text = "topics: [{name: applied, partitions: 20, config: {retention.ms: 1000}}]"
	check(p.t, os.WriteFile(file, []byte(text), 0o600))
	p.exit("with differences", "apply", file)
	p.json("apply", file)
}
