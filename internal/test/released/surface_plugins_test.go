package released_test

import (
	"cmp"
	"go/ast"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/task"
)

// addPlugins lists each plugin in full under its class and under each alias, so that a class may be
// renamed if its former name becomes an alias.
func addPlugins(s *surface, all connect.Plugins) {
	for _, c := range all.Connectors {
		kind := "source"
		if c.Sink != nil {
			kind = "sink"
		}
		addPlugin(s, kind, c.Class, c.Aliases, c.Config)
	}
	for _, p := range all.Converters {
		addPlugin(s, "converter", p.Class, p.Aliases, p.Config)
	}
	for _, p := range all.Transforms {
		addPlugin(s, "transform", p.Class, p.Aliases, p.Config)
	}
	for _, p := range all.Predicates {
		addPlugin(s, "predicate", p.Class, p.Aliases, p.Config)
	}
}

func addPlugin(s *surface, kind, class string, aliases []string, def connect.ConfigDef) {
	for _, name := range append([]string{class}, aliases...) {
		s.add("plugin %s %s", kind, name)
		addConfigDef(s, "plugin "+kind+" "+name+": ", def)
	}
}

// addConfigDef lists properties under all their names, with their types and allowed values. It
// leaves out those that are ignored or unsupported: no configuration depends on them, and they get
// their real type only when they are built.
func addConfigDef(s *surface, prefix string, def connect.ConfigDef) {
	for _, p := range def {
		if p.Ignored || p.Unsupported != "" {
			continue
		}
		for _, name := range append([]string{p.Name}, p.Aliases...) {
			s.add("%s%s %s", prefix, name, strings.ToLower(string(cmp.Or(p.Type, connect.PropertyString))))
			for _, value := range p.Values {
				s.add("%s%s accepts %s", prefix, name, strings.ToLower(value)) // case is ignored
			}
		}
	}
}

// addServiceProperties lists the properties of workers and registries, and those that all
// connectors have. product.ownProperties adds the ones that start with ottla.connect. and
// ottla.registry.
func (m *module) addServiceProperties(s *surface) {
	addConfigDef(s, "property worker ", worker.Properties())
	for _, kind := range []string{"producer", "consumer", "admin"} {
		addConfigDef(s, "property worker "+kind+".", task.ClientDef(kind))
	}
	addConfigDef(s, "property source ", spec.Common(false))
	addConfigDef(s, "property sink ", spec.Common(true))
	m.addRegistryProperties(s)

	// No table defines the properties of the listeners, so each is listed while the source names it.
	named := m.only("internal/host").literals(`.`)
	both := []string{
		"listeners", "listeners.https.", "access.control.allow.origin", "access.control.allow.methods",
		"authentication.method",
	}
	for service, own := range map[string][]string{
		"worker":   {"rest.host.name", "rest.port", "rest.advertised.host.name", "rest.advertised.port"},
		"registry": {"host.name", "port", "kafkastore."},
	} {
		for _, name := range slices.Concat(both, own) {
			if !slices.Contains(named, name) {
				continue
			}
			if strings.HasSuffix(name, ".") {
				name += "*"
			}
			s.add("property %s %s", service, name)
		}
	}
}

// addRegistryProperties lists the properties that the registry's parseSettings reads, each with a
// local function for its type.
func (m *module) addRegistryProperties(s *surface) {
	types := map[string]string{"text": "string", "number": "int", "flag": "boolean"}
	before := len(*s)
	m.only("internal/registry").inspect(func(n ast.Node) {
		f, ok := n.(*ast.FuncDecl)
		if !ok || f.Name.Name != "parseSettings" {
			return
		}
		for n := range ast.Preorder(f) {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				continue
			}
			if reader, ok := call.Fun.(*ast.Ident); ok && stringLiteral(call.Args[0]) != "" {
				if types[reader.Name] == "" {
					m.t.Errorf("%s: add the type of the properties that %s reads to surface_plugins_test.go",
						m.fset.Position(call.Pos()), reader.Name)
				}
				s.add("property registry %s %s", stringLiteral(call.Args[0]), types[reader.Name])
			}
		}
	})
	if len(*s) == before {
		m.t.Error("found no properties in parseSettings of internal/registry; update surface_plugins_test.go")
	}
}
