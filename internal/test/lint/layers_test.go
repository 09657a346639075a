package lint_test

import (
	"slices"
	"strings"
	"testing"
)

// innerLayers orders the packages within those groups in which the direction matters. A package may
// import only those before a "<". A package without an entry has the place of its parent directory.
// The table is policy: if the test fails, fix the import, not the table.
var innerLayers = map[string]string{
	"internal/kafka": "model keyhash producerepoch deadletter footprint ottlatag < config feature condition " +
		"connecttopic activity rebalance sharewait opentxn pseudotopic < " +
		"batch record configcheck destructive < quota txnlog erased < wire",
	"internal/storage": "scan < format < cleanup producer tail < . < ballast check dump",
	"internal/metadata": "image operation migrate status samples reportop < trash history storemark defaults gap " +
		"backupop balance integrity mirror deleteduser slowness < secrettopic stale erasure succession topicpolicy " +
		"waited < " +
		"copies < lag standbyop controller < quorum < link",
	"internal/coord": ". group/assign < share < group txn chain < sharegroup streamsgroup",
	"internal/broker": "delivery telemetry replication audit schemacheck readers replica < pin rewind < " +
		"divergence tiered < txnrecovery < promotion repair < . < " +
		"queue undelete erase readonly cut forward < api",
	"internal/tier": "removal < segment < point < restore remote < . backup importer",
	"internal/node": "clockwatch forming kafkanames logincheck loglevel migrator mistakes probe sampler selfreport < " +
		"auth < health < .",
	"internal/standby": "copier instant settings < checkpoint < .",
	"internal/data":    "sqlstate columnar change loss twos exact < value parquetjson < decode < schema changetopic",
	"internal/engine":  "store topology < . task < event driver runtime",
	"internal/host":    "local serviceaddr workcheck < .",
	"internal/cli": "output deletion < kafkatool < command < recordcmd servecmd < migratecmd restorecmd standbycmd < " +
		". < rest < erasecmd hostcmd schemacmd < connectcmd < tablecmd < services sqlcmd streamscmd",
}

// groups returns the directories in the tables of ARCHITECTURE.md, whose order is that of the imports.
func groups(t *testing.T) (dirs []string) {
	t.Helper()
	for _, m := range directoryRow.FindAllStringSubmatch(read(t, architecture), -1) {
		dirs = append(dirs, m[1])
	}
	return dirs
}

// groupOf returns the longest of dirs that is or contains pkg, or "". The directory "." contains nothing.
func groupOf(dirs []string, pkg string) (group string) {
	for _, dir := range dirs {
		if covers(dir+"/...", pkg) && len(dir) > len(group) {
			group = dir
		}
	}
	return group
}

// innerLayer returns the entry of innerLayers that covers pkg and the index of its layer, or -1.
func innerLayer(group, pkg string) (entry string, layer int) {
	inner := strings.TrimPrefix(strings.TrimPrefix(pkg, group), "/")
	if inner == "" {
		inner = "."
	}
	entry = groupOf(strings.Fields(innerLayers[group]), inner)
	layer = slices.IndexFunc(strings.Split(innerLayers[group], "<"), func(l string) bool { return set(l)[entry] })
	return entry, layer
}

func mayImport(dirs []string, pkg, dep string) bool {
	group := groupOf(dirs, pkg)
	if depGroup := groupOf(dirs, dep); depGroup != group {
		return slices.Index(dirs, depGroup) < slices.Index(dirs, group)
	}
	entry, layer := innerLayer(group, pkg)
	depEntry, depLayer := innerLayer(group, dep)
	return depEntry == entry || depLayer < layer
}

func TestPackagesImportOnlyLowerLayers(t *testing.T) {
	t.Chdir(root)
	dirs := groups(t)
	_, pkgs := sources(t)
	for _, p := range pkgs {
		group := groupOf(dirs, p.dir)
		if _, layer := innerLayer(group, p.dir); layer < 0 && innerLayers[group] != "" {
			t.Errorf("%s is missing from innerLayers", p.dir)
		}
		for _, imp := range p.imports() {
			dep, ours := strings.CutPrefix(imp, module+"/")
			if imp == module {
				dep = "."
				ours = true
			}
			if ours && !mayImport(dirs, p.dir, dep) {
				t.Errorf("%s imports %s, which is not in a lower layer; see %s and innerLayers",
					p.dir, dep, architecture)
			}
		}
	}
}

func TestLayerRulesRejectBadImports(t *testing.T) {
	t.Chdir(root)
	for _, c := range []struct {
		pkg, dep string
		may      bool
	}{
		{"internal/storage", "internal/kafka/batch", true},
		{"internal/storage", "internal/metadata/image", false},
		{"internal/kafka/config", "internal/kafka/feature", false},
		{"internal/coord/group", "internal/coord", true},
		{"internal/coord", "internal/coord/group", false},
		{"internal/kafka/record/gen", "internal/kafka/record", true},
		{"connect/postgres", "internal/cli", false},
		{"connect/connectmain", "internal/cli", true},
		{"internal/node", ".", false},
		{"cmd/ottla", "internal/test/wait", false},
	} {
		if may := mayImport(groups(t), c.pkg, c.dep); may != c.may {
			t.Errorf("may %s import %s? got %v, want %v", c.pkg, c.dep, may, c.may)
		}
	}
	if matches(fences[0].only, "internal/storage") || !matches(fences[0].only, "internal/metadata/quorum") {
		t.Error("the Raft import restriction does not allow exactly internal/metadata/quorum")
	}
}
