package config

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestTableHasEveryPropertyOfKafka44(t *testing.T) {
	defined := 0
	internal := 0
	dynamic := 0
	for p := range Properties() {
		switch {
		case p.Undefined:
		case p.DynamicOnly:
			dynamic++
		default:
			defined++
			if p.Internal {
				internal++
			}
		}
	}
	// AbstractKafkaConfig.CONFIG_DEF has 379 keys, DescribeConfigs shows 350 of them, and
	// DynamicBrokerConfig adds three.
	if defined != 379 || internal != 29 || dynamic != 3 {
		t.Errorf("%d properties, %d of them internal, and %d for run time only; want 379, 29, 3",
			defined, internal, dynamic)
	}
	topics := 0
	for p := range TopicProperties() {
		if !p.Internal && !p.Undefined {
			topics++
		}
	}
	if topics != 37 {
		t.Errorf("%d topic configs, want 37", topics)
	}
}

func TestEveryRowIsComplete(t *testing.T) {
	for _, table := range []*table{brokerTable(), topicTable(), groupTable(), clientTable()} {
		for _, p := range table.rows {
			if len(p.Doc) < 10 || !strings.HasSuffix(p.Doc, ".") || strings.ContainsAny(p.Doc, "<>|") {
				t.Errorf("%s: doc %q", p.Name, p.Doc)
			}
			if p.HasDefault && !p.Null {
				if v, err := p.parse(p.Default); err != nil || !p.isDefault(v) {
					t.Errorf("%s: the default is not recognized as such", p.Name)
				}
			}
			for _, r := range p.from {
				of, ok := Lookup(r.name)
				if !ok {
					t.Errorf("%s: no such broker property %s", p.Name, r.name)
				} else if r.times == 1 && of.Default != p.Default && !of.Null && !p.Null {
					t.Errorf("%s=%s and its broker property %s=%s have different defaults",
						p.Name, p.Default, of.Name, of.Default)
				}
			}
		}
	}
	for _, p := range topicTable().rows {
		if topicFields[p.Name] == nil {
			t.Errorf("topic config %s has no field", p.Name)
		}
	}
	if len(topicFields) != len(topicTable().rows) {
		t.Errorf("%d fields for %d topic configs", len(topicFields), len(topicTable().rows))
	}
}

// TestConstantsMatchTable checks that every honoured property has a constant, and that no property
// with a constant is marked harmless.
func TestConstantsMatchTable(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "keys.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	getter := map[Type]string{
		Boolean:  "BoolKey",
		Int:      "IntKey",
		Short:    "IntKey",
		Long:     "LongKey",
		Double:   "DoubleKey",
		String:   "StringKey",
		Class:    "StringKey",
		Password: "StringKey",
		List:     "ListKey",
	}
	named := make(map[string]bool)
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		key, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
		named[key] = true
		p, ok := Lookup(key)
		if !ok {
			t.Errorf("%s: no such property %s", spec.Names[0], key)
			return true
		}
		if typ := spec.Type.(*ast.Ident).Name; typ != getter[p.Type] {
			t.Errorf("%s is a %s, want %s for %s", spec.Names[0], typ, getter[p.Type], key)
		}
		if p.Status != Obeyed && p.Status != Later {
			t.Errorf("%s names a property that is %s", spec.Names[0], p.Status)
		}
		return true
	})
	for p := range Properties() {
		if p.Status == Obeyed && !named[p.Name] {
			t.Errorf("%s is called obeyed, but has no constant in keys.go", p.Name)
		}
	}
}

// TestObeyedPropertiesAreRead checks that every property marked obeyed is read by some code, or
// supplies the default or the bounds of a topic or group config.
func TestObeyedPropertiesAreRead(t *testing.T) {
	read := make(map[string]bool) // keyed by constant name or by property name
	for _, table := range []*table{topicTable(), groupTable()} {
		for _, p := range table.rows {
			read[p.low] = true
			read[p.high] = true
			for _, r := range p.from {
				read[r.name] = true
			}
		}
	}
	constants := make(map[string]string)
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ValueSpec:
				if d.Name() == "keys.go" {
					constants[strings.Trim(n.Values[0].(*ast.BasicLit).Value, `"`)] = n.Names[0].Name
					return false
				}
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "config" {
					read[n.Sel.Name] = true
				}
			case *ast.Ident:
				read[n.Name] = read[n.Name] || file.Name.Name == "config"
			case *ast.BasicLit:
				read[strings.Trim(n.Value, `"`)] = true
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for p := range Properties() {
		if p.Status == Obeyed && !read[p.Name] && !read[constants[p.Name]] {
			t.Errorf("%s is called obeyed, but nothing reads %s", p.Name, constants[p.Name])
		}
	}
}

func TestMistakesInATableAreFound(t *testing.T) {
	for _, bad := range []string{
		"a int", "a what 1 - - obeyed", "a int 1 1-2 - obeyed", "a int 1 - - never", "a int 1 - - later:nosuch",
		"a int 1 - - obeyed:x",
		"a int 1 - - obeyed\na int 1 - - obeyed", "\tno property", "a int 1 - - obeyed wat",
		"a int 1 - - obeyed <b*x", "a int 1 x.. - obeyed", "a int x - - obeyed", "a int 0 1.. - obeyed",
	} {
		if _, err := parseTable(bad, nil); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}

func TestValidatorsDescribeValidValues(t *testing.T) {
	for notation, want := range map[string]string{
		"-": "", "1..": "1 or more", "0..1": "0 to 1", "1..9|-1": "1 to 9, or -1", "{a,b}": "a, b",
		"{i:A,B}":  "A, B (case-insensitive)",
		"nonempty": "not empty", "list": "", "list+": "at least one", "list{a,b}": "any of a, b",
		"list+{a,b}": "one or more of a, b",
		"voters":     "id@host:port, …", "servers": "host:port, …", "replicas": "partition:broker, … or *",
	} {
		v, err := parseValidator(notation)
		if err != nil || v.String() != want {
			t.Errorf("%s: %q %v, want %q", notation, v, err, want)
		}
	}
}
